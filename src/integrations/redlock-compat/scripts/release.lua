-- Deletes the legacy keys that the lock owns.
--
-- KEYS the resources   ARGV[1] the lock's value
--
-- Returns the number of keys deleted.
local deleted = 0
for n = 1, #KEYS do
  if redis.call("GET", KEYS[n]) == ARGV[1] then deleted = deleted + redis.call("DEL", KEYS[n]) end
end
return deleted
