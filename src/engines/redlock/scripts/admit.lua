-- Stores a member list on a node and lets it vote under that list. The counter of every
-- name goes up to the floor.
--
-- KEYS[1] record of the node
-- ARGV[1] id of the node, ARGV[2] its present list: if either has changed, nothing happens and the client must read them again
-- ARGV[3] run id as learned on this connection   ARGV[4] longest lease of the deployment, ms   ARGV[5] the new list
-- ARGV[6] the vote key; "" if the server is no longer a member
-- ARGV[7] floor: an upper bound of the other nodes' counters; "0": counters stay as they are
--
-- Returns {1 or 0, s, µs}: whether it was done.
local time = redis.call("TIME")
local node = redis.call("HMGET", KEYS[1], "id", "members", "high", "ttl")
if node[1] ~= ARGV[1] or (node[2] or "") ~= ARGV[2] then return { 0, time[1], time[2] } end
if ARGV[6] == "" then
  redis.call("DEL", KEYS[1] .. ":vote-key")
  redis.call("HDEL", KEYS[1], "id", "run", "key", "former_id")
  redis.call("HSET", KEYS[1], "members", ARGV[5], "replaced", ARGV[3])
  return { 1, time[1], time[2] }
end
-- An equal value keeps its spelling; see migrate-1-to-2.lua.
if tonumber(node[4] or 0) ~= tonumber(ARGV[4]) then redis.call("HSET", KEYS[1], "ttl", ARGV[4]) end
redis.call("HSET", KEYS[1], "run", ARGV[3], "format", "2", "members", ARGV[5], "key", ARGV[6])
redis.call("HDEL", KEYS[1], "former_id")
redis.call("SET", KEYS[1] .. ":vote-key", ARGV[6])
if ARGV[7] ~= "0" then
  local high = string.format("%.0f", math.max(tonumber(ARGV[7]), tonumber(node[3] or 0)))
  redis.call("HSET", KEYS[1], "high", high, "floor", high,
    "floor_at", string.format("%.0f", time[1] * 1000 + math.floor(time[2] / 1000)))
end
return { 1, time[1], time[2] }
