-- Evicts the lock with a given token. The request id is recorded, so that its next renewal learns the reason.
--
-- KEYS[1] record of the name (see vote.lua)   KEYS[2] processes that wait for the name   KEYS[3] record of the node
-- ARGV[1] token   ARGV[2] rememberMs   ARGV[3] prefix of wake-up channels   ARGV[4] name
--
-- Returns {1 or 0, s, µs}: whether the lock was there. Publishes "evicted|0|<name>" for the process of the holder, and
-- "released|<how many processes are told>|<name>" for each process that waits.
local time = redis.call("TIME")
-- An ACL may deny either channel; see wakeups.ts.
local function publish(channel, message)
  local prefixed = string.sub(KEYS[3], 1, -5) .. "wakeup:"
  redis.pcall("PUBLISH", ARGV[3] .. channel, message)
  if prefixed ~= ARGV[3] then redis.pcall("PUBLISH", prefixed .. channel, message) end
end

local record = redis.call("GET", KEYS[1]) or ""
local request_id, counter, s, us, lease = string.match(record, "^([^|]*)|(%d+)|%d|(%d+)|(%d+)|(%d+)|")
-- See renew.lua.
local token = request_id and (redis.call("GET", KEYS[3] .. ":token:" .. request_id) or counter)
if not token or tonumber(token) ~= tonumber(ARGV[1]) then return { 0, time[1], time[2] } end
if (s - time[1]) * 1000 + math.ceil((us - time[2]) / 1000) + lease <= 0 then return { 0, time[1], time[2] } end
redis.call("SET", KEYS[1], counter, "KEEPTTL")
-- The id of a lock in transit is unique only within its name.
local scope = string.find(request_id, "^handed%-over%.") and ":" .. KEYS[1] or ""
redis.call("SET", KEYS[3] .. ":evicted:" .. request_id .. scope, "1", "PX", ARGV[2])
publish(string.match(request_id, "^[^.]*"), "evicted|0|" .. ARGV[4])
local waiting = redis.call("HKEYS", KEYS[2])
for _, channel in ipairs(waiting) do
  publish(channel, "released|" .. #waiting .. "|" .. ARGV[4])
end
return { 1, time[1], time[2] }
