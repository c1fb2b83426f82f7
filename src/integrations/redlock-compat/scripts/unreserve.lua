-- Ends a reservation of reserve.lua and notifies the processes that wait for the name.
--
-- KEYS[1] record of the name   KEYS[2] its waiters   ARGV[1] request id   ARGV[2] channel prefix   ARGV[3] name
--
-- Returns "ok".
local holder, counter = string.match(redis.call("GET", KEYS[1]) or "", "^([^|]*)|(%d+)|")
if holder ~= ARGV[1] then return "ok" end
if tonumber(counter) > 0 then redis.call("SET", KEYS[1], counter, "KEEPTTL") else redis.call("DEL", KEYS[1]) end
local waiting = redis.call("HGETALL", KEYS[2])
for n = 1, #waiting, 2 do redis.pcall("PUBLISH", ARGV[2] .. waiting[n], "released|" .. #waiting / 2 .. "|" .. ARGV[3]) end
return "ok"
