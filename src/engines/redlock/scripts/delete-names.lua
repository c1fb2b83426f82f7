-- Deletes one page of the names on a server that restarted with data, because their latest counters may be missing.
--
-- KEYS[1] record of the node
-- ARGV[1] run id as learned on this connection   ARGV[2] cursor   ARGV[3] pattern of the records of names
-- ARGV[4] approximate page size
--
-- Returns {next cursor, s, µs}: "0" at the end, or if this server process may already vote, so that its names are current.
local time = redis.call("TIME")
local node = redis.call("HMGET", KEYS[1], "run", "key")
if node[1] == ARGV[1] and node[2] then return { "0", time[1], time[2] } end
local page = redis.call("SCAN", ARGV[2], "MATCH", ARGV[3], "COUNT", ARGV[4])
if #page[2] > 0 then redis.call("DEL", unpack(page[2])) end
return { page[1], time[1], time[2] }
