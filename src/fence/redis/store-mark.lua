-- Stores the mark with its expiry, if it has one. Part of guarded.lua.

if ARGV[3] ~= '0' then
  redis.call('SET', KEYS[1], mark, 'PX', ARGV[3])
elseif seen ~= mark then
  redis.call('SET', KEYS[1], mark)
end
