-- Precedes the scripts that keep, end or restore what already exists, so that they also run at maxmemory. Redis then refuses the
-- first write of a script if it may need more memory, but none after it. This one deletes a key that never exists.
redis.pcall("DEL", string.match(KEYS[1], "^.-holdfast:redlock:"))
