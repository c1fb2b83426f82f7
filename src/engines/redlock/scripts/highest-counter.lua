-- Reads the bounds of the counters on this node: none exceeds both "high" and the node's clock + 1 s (see vote.lua).
--
-- KEYS[1] record of the node
--
-- Returns {"ok", s, µs, id of the node, high}.
local time = redis.call("TIME")
local node = redis.call("HMGET", KEYS[1], "id", "high")
return { "ok", time[1], time[2], node[1] or "", node[2] or "0" }
