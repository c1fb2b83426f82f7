-- Sets the legacy key of every resource, or none of them.
--
-- KEYS the resources   ARGV[1] the lock's value   ARGV[2] duration in ms
--
-- Returns the number of keys set.
for n = 1, #KEYS do
  if redis.call("EXISTS", KEYS[n]) > 0 then return 0 end
end
for n = 1, #KEYS do redis.call("SET", KEYS[n], ARGV[1], "PX", ARGV[2]) end
return #KEYS
