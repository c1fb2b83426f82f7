-- Replaces the stored spellings of the nodes' addresses (see aliases.ts), unless they have changed since the client read them.
--
-- KEYS[1] record of the node
-- ARGV[1] the aliases that the client has read, or ""   ARGV[2] the new aliases
--
-- Returns {"ok", s, µs}.
local time = redis.call("TIME")
if (redis.call("HGET", KEYS[1], "aliases") or "") == ARGV[1] then redis.call("HSET", KEYS[1], "aliases", ARGV[2]) end
return { "ok", time[1], time[2] }
