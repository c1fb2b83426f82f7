-- Part of guarded.lua while the client does not know whether the server evicts keys with an expiry.
-- Returns the error VOLATILEPOLICY if it does, before anything is written.

do
  -- Before Redis 5, a script may write after INFO only in this mode.
  if redis.replicate_commands then redis.replicate_commands() end
  local _, info = pcall(redis.pcall, 'INFO', 'memory')
  if type(info) == 'string' and string.find(info, 'maxmemory_policy:volatile-', 1, true) then
    return redis.error_reply('VOLATILEPOLICY the server evicts keys with an expiry')
  end
end
