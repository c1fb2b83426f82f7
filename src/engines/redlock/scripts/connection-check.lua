-- Precedes the scripts that create votes or announcements. The network can deliver a command after its connection was replaced,
-- and so after the release that was meant to undo it. The client marks such a connection before it uses the next one.
--
-- The last of KEYS is the mark of the connection that sent the command. The rest of the script does not see it.
if redis.call("GET", table.remove(KEYS)) then return redis.error_reply("REPLACED the connection has been replaced") end
