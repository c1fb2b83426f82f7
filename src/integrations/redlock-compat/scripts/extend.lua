-- Resets the expiry of the legacy keys if the lock still owns all of them. Arguments and result as for acquire.lua.
for n = 1, #KEYS do
  if redis.call("GET", KEYS[n]) ~= ARGV[1] then return 0 end
end
for n = 1, #KEYS do redis.call("SET", KEYS[n], ARGV[1], "PX", ARGV[2]) end
return #KEYS
