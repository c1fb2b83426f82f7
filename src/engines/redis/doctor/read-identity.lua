-- Reports what scripts/recovery/marker.lua could do for the caller. Writes and publishes nothing.
--
-- KEYS[1]  the recovery marker, so that the ACL and a proxy treat this script like that one; it is not accessed
-- Returns  1 or 0 for each of: a script can read run_id, and it can count subscribers

local hasInfo, info = pcall(redis.call, 'INFO', 'server')
local canCount = pcall(redis.call, 'PUBSUB', 'NUMSUB', KEYS[1])
return { hasInfo and string.find(info, 'run_id:0*[1-9a-zA-Z]') and 1 or 0, canCount and 1 or 0 }
