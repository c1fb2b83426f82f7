-- Reserves the copying of markers for the caller, unless another client has reserved it.
--
-- KEYS[1] the reservation
-- ARGV[1] its duration, ms
--
-- Returns {1 if the caller has the reservation and otherwise 0, s, µs}.
local time = redis.call("TIME")
local left_ms = redis.call("PTTL", KEYS[1])
-- More than the whole duration is left only if the server's clock was set back, which must not delay the admission.
if left_ms > 0 and left_ms <= tonumber(ARGV[1]) then return { 0, time[1], time[2] } end
redis.call("SET", KEYS[1], "1", "PX", ARGV[1])
return { 1, time[1], time[2] }
