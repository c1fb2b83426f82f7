-- Ignores a protected mark whose time has passed, as if it had expired. Part of guarded.lua; see store-protected-mark.lua.

-- Before Redis 5, a script may write after TIME only in this mode.
if redis.replicate_commands then redis.replicate_commands() end
local time = redis.call('TIME')
local nowMs = time[1] * 1000 + math.floor(time[2] / 1000)
local dueMs = seen and redis.call('ZSCORE', KEYS[#KEYS], seen .. ' ' .. KEYS[1])
-- A mark with an expiry was written later, by a fence without the protection.
if dueMs and tonumber(dueMs) <= nowMs and redis.call('PTTL', KEYS[1]) == -1 then isOutdated = true end
