-- Reads the state of several names on one node.
--
-- KEYS[1] record of the node; then two for each name: its record, and the processes that wait for it
--
-- Returns {"ok", s, µs} and for each name {record or "", token or "", channel, announcement, channel, …}; see vote.lua and
-- announce.lua. The token is present only if it is known to differ from the record's counter; see renew.lua.
local time = redis.call("TIME")
local reply = { "ok", time[1], time[2] }
for index = 2, #KEYS, 2 do
  local record, state = redis.call("GET", KEYS[index]) or "", redis.call("HGETALL", KEYS[index + 1])
  local request_id = string.match(record, "^([^|]*)|")
  table.insert(state, 1, request_id and redis.call("GET", KEYS[1] .. ":token:" .. request_id) or "")
  table.insert(state, 1, record)
  reply[#reply + 1] = state
end
return reply
