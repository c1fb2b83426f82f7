-- Checks at connect that scripts can do what the engine needs. Writes nothing.
--
-- KEYS[1]  the format key, which a release with an incompatible format sets to its version number
-- Returns  the value of that key, or '' if it does not exist

if redis.pcall('TIME').err then return redis.error_reply('NOTIME the server does not allow TIME in scripts') end
return redis.call('MGET', KEYS[1])[1] or (redis.call('EXISTS', KEYS[1]) == 0 and '' or 'unknown')
