-- Restores the record that a failed takeover replaced (see transfer.lua), including its token and its expiry.
--
-- KEYS[1] record of the name (see vote.lua)   KEYS[2] record of the node
-- ARGV[1] the request that failed   ARGV[2] rememberMs
--
-- Returns {"ok", s, µs}.
local time = redis.call("TIME")
local undo_key = KEYS[2] .. ":undo:" .. ARGV[1]
local holder, counter, waiting = string.match(redis.call("GET", KEYS[1]) or "", "^([^|]*)|(%d+)|(%d)|")
if holder == ARGV[1] then
  local head, tail = string.match(redis.call("GET", undo_key) or "", "^([^|]*|%d+|)%d(.*)$")
  local keep_ms = string.format("%.0f", math.max(redis.call("PTTL", undo_key), 0) + ARGV[2])
  redis.call("SET", KEYS[1], head and head .. waiting .. tail or counter, "PX", keep_ms)
end
redis.call("DEL", undo_key)
return { "ok", time[1], time[2] }
