-- Transfers the lock from one request to another on one node. A repetition has the same effect, with a new lease unless that would be
-- shorter: a late copy must not undo a renewal.
--
-- KEYS[1] record of the name (see vote.lua)   KEYS[2] record of the node
-- ARGV[1] vote key, as for vote.lua   ARGV[2] rememberMs   ARGV[3] the request that has the lock   ARGV[4] the one that gets it
-- ARGV[5] token, 16 digits: the counter is raised to it   ARGV[6] lease ms   ARGV[7] client JSON
--
-- Returns {verdict, s, µs, taker}: "passed", "free", "evicted", "no-vote", or "taken|" and the id of the request that has the lock.
-- `taker`, if present, is a request that took this lock over on this node and has not undone that. It may have released it since.
local time = redis.call("TIME")
local node = redis.call("HMGET", KEYS[2], "key", "high")
if ARGV[1] ~= "" and node[1] ~= ARGV[1] then return { "no-vote", time[1], time[2] } end

local is_takeover = string.find(ARGV[3], "^handed%-over%.")
local taker_key = KEYS[2] .. ":taker:" .. ARGV[3] .. ":" .. KEYS[1]
local record = redis.call("GET", KEYS[1]) or ""
local holder, counter, waiting, s, us, lease = string.match(record, "^([^|]*)|(%d+)|(%d)|(%d+)|(%d+)|(%d+)|")
local left = holder and (s - time[1]) * 1000 + math.ceil((us - time[2]) / 1000) + lease or 0
if left <= 0 or holder ~= ARGV[3] and holder ~= ARGV[4] then
  local scope = is_takeover and ":" .. KEYS[1] or ""
  if redis.call("GET", KEYS[2] .. ":evicted:" .. ARGV[3] .. scope) then return { "evicted", time[1], time[2] } end
  local reply, taker = { left > 0 and "taken|" .. holder or "free", time[1], time[2] }, redis.call("GET", taker_key)
  if taker and redis.call("GET", KEYS[2] .. ":undo:" .. taker) then reply[4] = taker end
  return reply
end
if holder == ARGV[4] and left >= tonumber(ARGV[6]) then return { "passed", time[1], time[2] } end

-- For undo-take-over.lua.
if holder == ARGV[3] and is_takeover then
  redis.call("SET", KEYS[2] .. ":undo:" .. ARGV[4], record, "PX", string.format("%.0f", left))
  redis.call("SET", taker_key, ARGV[4], "PX", string.format("%.0f", left))
end
if tonumber(ARGV[5]) > tonumber(counter) then
  counter = ARGV[5]
  if tonumber(counter) > tonumber(node[2] or 0) then redis.call("HSET", KEYS[2], "high", counter) end
end
-- See renew.lua.
if counter ~= ARGV[5] then redis.call("SET", KEYS[2] .. ":token:" .. ARGV[4], ARGV[5], "PX", string.format("%.0f", ARGV[6] + 1)) end
local since = string.format("%.0f", time[1] * 1000 + math.floor(time[2] / 1000))
local fields = { ARGV[4], counter, waiting, time[1], time[2], ARGV[6], since, ARGV[7] }
redis.call("SET", KEYS[1], table.concat(fields, "|"), "PX", string.format("%.0f", ARGV[6] + ARGV[2]))
return { "passed", time[1], time[2] }
