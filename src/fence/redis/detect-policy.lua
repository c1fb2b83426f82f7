-- Part of guarded.lua while the client does not know whether the server evicts keys with an expiry.
-- Returns the error VOLATILEPOLICY if it does, before anything is written.

local isPolicyHidden
do
  -- Before Redis 5, a script may write after INFO only in this mode.
  if redis.replicate_commands then redis.replicate_commands() end
  local _, info = pcall(redis.pcall, 'INFO', 'memory')
  isPolicyHidden = type(info) ~= 'string' or not string.find(info, 'maxmemory_policy:', 1, true)
  if not isPolicyHidden and string.find(info, 'maxmemory_policy:volatile-', 1, true) then
    return redis.error_reply('VOLATILEPOLICY the server evicts keys with an expiry')
  end
end
