-- One page of the names that have a holder or a waiter. Released names, usually the vast majority, are filtered out here.
--
-- KEYS[1] record of the node
-- ARGV[1] cursor   ARGV[2] pattern that matches the records and the waiter lists   ARGV[3] approximate page size
--
-- Returns {next cursor, s, µs, name …}. A name can occur more than once.
local call, sub = redis.call, string.sub
local time = call("TIME")
local now_ms = time[1] * 1000 + math.floor(time[2] / 1000)

local function is_held(key)
  local record = call("GET", key)
  if not record or #record <= 16 then return false end
  local s, us, lease = string.match(record, "^[^|]*|%d+|%d|(%d+)|(%d+)|(%d+)|")
  return s and s * 1000 + us / 1000 + lease > now_ms
end

local function has_waiter(key)
  local waiting = call("HGETALL", key)
  for index = 2, #waiting, 2 do
    if tonumber(string.match(waiting[index], "^%d+")) > now_ms then return true end
  end
end

local page = call("SCAN", ARGV[1], "MATCH", ARGV[2], "COUNT", ARGV[3])
local reply, at = { page[1], time[1], time[2] }, #KEYS[1] - #"node" + 1
for _, key in ipairs(page[2]) do
  local kind = sub(key, at, at + 4)
  if kind == "lock:" and is_held(key) or kind == "wait:" and has_waiter(key) then reply[#reply + 1] = sub(key, at + 5) end
end
return reply
