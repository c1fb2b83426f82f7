-- Returns the error EVICTINGPOLICY, before anything is written, if the server may evict any mark. Part of guarded.lua.
-- read-policy.lua defines the variables.

-- Compatible servers have other names for allkeys-*, such as Dragonfly's "eviction" and Upstash's "optimistic-volatile".
if policy and hasLimit and policy ~= 'noeviction' and not string.find(policy, '^volatile%-') then
  return redis.error_reply('EVICTINGPOLICY ' .. policy)
end
