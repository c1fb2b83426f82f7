-- One page of the names that have a holder or a waiter. Released names, usually the vast majority, are filtered out here.
--
-- KEYS[1] record of the node
-- ARGV[1] cursor   ARGV[2] pattern that matches the records and the waiter lists   ARGV[3] approximate page size
--
-- Returns {next cursor, s, µs, name …}. A name can occur more than once.
local call, sub = redis.call, string.sub
local time = call("TIME")
local now_ms = time[1] * 1000 + math.floor(time[2] / 1000)

local function is_held(record)
  local s, us, lease = string.match(record, "^[^|]*|%d+|%d|(%d+)|(%d+)|(%d+)|")
  return s and s * 1000 + us / 1000 + lease > now_ms
end

local function has_waiter(key)
  local waiting = call("HGETALL", key)
  for index = 2, #waiting, 2 do
    if tonumber(string.match(waiting[index], "^%d+")) > now_ms then return true end
  end
end

local cursor, at = ARGV[1], #KEYS[1] - #"node" + 1
local reply = { "0", time[1], time[2] }
-- MGET is much cheaper than a GET per key, but it is not among the required permissions.
local has_mget = true
for _ = 1, math.ceil(ARGV[3] / 1000) do
  local page = call("SCAN", cursor, "MATCH", ARGV[2], "COUNT", "1000")
  local keys = page[2]
  local records = has_mget and #keys > 0 and redis.pcall("MGET", unpack(keys)) or {}
  if records.err then has_mget = false end
  for index = 1, #keys do
    local key, record = keys[index], records[index]
    if not record or #record > 16 then
      local kind = sub(key, at, at + 4)
      if kind == "lock:" and is_held(record or call("GET", key) or "") or kind == "wait:" and has_waiter(key) then
        reply[#reply + 1] = sub(key, at + 5)
      end
    end
  end
  cursor = page[1]
  if cursor == "0" then break end
end
reply[1] = cursor
return reply
