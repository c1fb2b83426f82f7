-- Gives each key whose requests have all ended the expiry that it would have had without eviction protection. The key
-- decides, not the index, so a wrong entry cannot end a lock.
--
-- KEYS[n]  the names' keys (in a Cluster all the same)
-- Returns  for each the ms until its last request ends, or 0 if it needs no more cleanup

local time = redis.call('TIME')
local now = time[1] * 1000000 + time[2]
local callerChannel = ''
-- include: queue

local function expireIfEnded(key)
  if call('PTTL', key) ~= -1 then return 0 end
  openQueue(key)
  local latest = 0
  for _, request in ipairs(allRequests()) do latest = max(latest, endOf(request)) end
  if latest > now then return math.ceil((latest - now) / 1000) end
  -- Scripts rely on a hash lasting until the time that it records. An expiry in the past deletes the key.
  local expires = queue.isHash and queue.expires or latest + REMEMBER_MS * 1000
  call('PEXPIRE', key, max(0, math.ceil((expires - now) / 1000)))
  return 0
end

local answers = {}
for n = 1, #KEYS do answers[n] = expireIfEnded(KEYS[n]) end
return replicaError() or answers
