-- Reads the state of several names on one node.
--
-- KEYS two for each name: its record, and the processes that wait for it
--
-- Returns {"ok", s, µs} and for each name {record or "", channel, announcement, channel, …}; see vote.lua and announce.lua.
local time = redis.call("TIME")
local reply = { "ok", time[1], time[2] }
for index = 1, #KEYS, 2 do
  local state = redis.call("HGETALL", KEYS[index + 1])
  table.insert(state, 1, redis.call("GET", KEYS[index]) or "")
  reply[#reply + 1] = state
end
return reply
