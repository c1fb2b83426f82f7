-- Evicts the holder with this token, including a released one that its minimum hold keeps. With a grace period the lock stays
-- reserved for that long, as by a minimum hold, so that the evicted process can stop.
--
-- KEYS[1]  the name's key
-- ARGV[1]  the token       ARGV[2]  the channel of the caller's process       ARGV[3]  grace time in ms
-- ARGV[4]  a number below 0 for this call: a client library that sends it twice must not end the grace time
-- ARGV[5]  for an ownership transfer, the id of the request, which must still hold the lock; otherwise ''
-- Returns  1, or 0 when no request has the token; followed by the wake-ups for the caller's process if there are any

local time = redis.call('TIME')
local now = time[1] * 1000000 + time[2]
local callerChannel = ARGV[2]
-- include: queue

-- MIN_POLLED_GRACE_MS of src/core/lease/grant-poller.ts, for a holder whose channel is marked as polling.
local MIN_POLLED_GRACE_MS = 1500

openQueue(KEYS[1])
bringUpToDate()
local token, graceEnd, found, callNumber = tonumber(ARGV[1]), now + ARGV[3] * 1000, 0, tonumber(ARGV[4])
-- A transfer names its request, so the other holders need not be read. A resent call may find only the hold that it left.
local candidates = ARGV[5] == '' and allRequests() or { findRequest(ARGV[5]) or findRequest('!' .. ARGV[1]) or nil }
for _, request in ipairs(candidates) do
  if request.position == callNumber then
    found = 1
  elseif request.token > 0 and request.token == token and (ARGV[5] == '' or ARGV[5] == request.id) then
    if graceEnd > now and ARGV[5] == '' and string.find(request.client, '^%S*~ ') then
      graceEnd = max(graceEnd, now + MIN_POLLED_GRACE_MS * 1000)
    end
    local minHold = max(request.minHold, (graceEnd - request.since) / 1000)
    local isOver = string.byte(request.client) == 32
    request.position = callNumber
    endRequest(request, EVICTED)
    if graceEnd > now and not isOver then
      keepHold({
        token = token, since = request.since, minHold = minHold, limit = request.limit, position = callNumber,
        client = request.client,
      })
      wakeFirstWaiters()
    end
    found = 1
  end
end
grantWaiting()
saveAndWake()
return reply({ found })
