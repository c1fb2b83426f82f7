-- Reads markers, and replaces each with the offered record if that has a higher version. A record is "version|JSON"; the version
-- has 16 digits, and a deletion has no JSON.
--
-- KEYS[1] vote key of the node   KEYS[2 …] markers
-- ARGV[1] vote key, as for vote.lua; then, optionally, two for each marker: the offered record or "", and its TTL in ms
--
-- Returns {verdict, s, µs, …}: "no-vote" alone, or "ok" and for each marker its previous record ("": none) and TTL in ms.
local time = redis.call("TIME")
if ARGV[1] ~= "" and redis.call("GET", KEYS[1]) ~= ARGV[1] then return { "no-vote", time[1], time[2] } end

local function version(record) return tonumber(string.sub(record, 1, 16)) or 0 end

local reply = { "ok", time[1], time[2] }
for index = 2, #KEYS do
  local stored, offered = redis.call("GET", KEYS[index]) or "", ARGV[2 * index - 2] or ""
  reply[#reply + 1] = stored
  reply[#reply + 1] = math.max(redis.call("PTTL", KEYS[index]), 1)
  if offered ~= "" and version(offered) >= version(stored) then
    redis.call("SET", KEYS[index], offered, "PX", ARGV[2 * index - 1])
  end
end
return reply
