-- Gives a server that has no data, or was restarted, an id of its own. It has no vote until admit.lua gives it one.
--
-- KEYS[1] record of the node
-- ARGV[1] run id as learned on this connection   ARGV[2] the id, unless this process has one already
-- ARGV[3] "1": locks of this deployment may be held
-- ARGV[4] run id of the process that was replaced, as the client has seen it: nothing happens when that has changed, or a server that has
-- just been replaced would repeatedly reclaim its position
--
-- Returns {"ok", s, µs}.
local time = redis.call("TIME")
local node = redis.call("HMGET", KEYS[1], "run", "id", "key", "replaced")
if (node[4] or "") ~= ARGV[4] then return { "ok", time[1], time[2] } end
if node[1] ~= ARGV[1] then
  if node[3] then redis.call("HSET", KEYS[1], "former_id", node[2]) end
  redis.call("DEL", KEYS[1] .. ":vote-key")
  redis.call("HDEL", KEYS[1], "key", "replaced")
  redis.call("HSET", KEYS[1], "run", ARGV[1], "id", ARGV[2])
end
if ARGV[3] == "1" then redis.call("HSET", KEYS[1], "locks", "1") end
return { "ok", time[1], time[2] }
