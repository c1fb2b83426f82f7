-- The rule of the queue: who holds the lock, who is next, and what happens when a lease ends. The same rule as in
-- src/core/contract/queue.ts.

-- Whether a request with this limit may hold the lock beside its present holders.
local function mayHold(limit)
  return queue.holders == 0 or (limit > 0 and queue.limit > 0 and queue.holders < min(limit, queue.limit))
end

-- A hold that only its minimum hold keeps is over when that time is, and no wake-up tells of it. So the first waiter is told to
-- ask: the answer says when to ask again.
local function wakeFirstWaiter()
  local first = queue.keptHolds > 0 and findPending(queue.firstPosition, NEVER)
  if first then wake(first, 'c' .. first.id) end
end

-- Keeps the lock taken after its holder has been removed, until the minimum hold is over.
local function keepHold(request)
  request.id = string.format('!%.0f', request.token)
  request.ends = request.since + request.minHold * 1000
  request.client = string.gsub(request.client, '^%S+', '', 1)
  putRequest(request)
  countRequest(request)
end

-- Removes the requests whose leases have ended, and counts the others.
local function removeExpired()
  queue.holders, queue.limit, queue.limitHolders, queue.keptHolds, queue.heldEnd = 0, NEVER, 0, 0, NEVER
  queue.waiting, queue.firstPosition, queue.otherEnd, queue.endedUntil = 0, queue.nextPosition, NEVER, 0
  queue.holder = ''
  local keepsHold = false
  for _, request in ipairs(allRequests()) do
    if endOf(request) <= now then
      deleteRequest(request)
      if request.token == 0 then queue.changes['#' .. request.position] = false end
    elseif request.ends <= now then
      deleteRequest(request)
      keepHold(request)
      keepsHold = true
    else
      countRequest(request)
    end
  end
  if keepsHold then wakeFirstWaiter() end
end

local function removeRequest(request)
  deleteRequest(request)
  if request.token == 0 then
    queue.changes['#' .. request.position] = false
    queue.waiting = queue.waiting - 1
    return
  end
  queue.holders = queue.holders - 1
  if string.byte(request.client) == 32 then queue.keptHolds = queue.keptHolds - 1 end
  if queue.holder == request.client then queue.holder = '' end
  if queue.holders == 0 then
    queue.limit, queue.limitHolders, queue.heldEnd = NEVER, 0, NEVER
  elseif request.limit == queue.limit then
    queue.limitHolders = queue.limitHolders - 1
    if queue.limitHolders == 0 then removeExpired() end
  end
end

local function grant(request)
  if request.position > 0 then removeRequest(request) end
  queue.lastToken = max(queue.lastToken + 1, now)
  assert(queue.lastToken < NEVER, 'the token would not be exact any more')
  request.token, request.since, request.position = queue.lastToken, now, 0
  putRequest(request)
  countRequest(request)
end

-- Grants the lock to all who may hold it now, in order, and wakes their processes. A request whose process does not listen any
-- more lets up to 32 others pass. If none of them listens either, it is granted the lock all the same.
local function grantWaiting()
  local granted = false
  while queue.waiting > 0 and queue.limit > 0 and not queue.isReadOnly do
    local first = findPending(queue.firstPosition, NEVER)
    queue.firstPosition = first.position
    if not mayHold(first.limit) then break end
    local message = string.format('g%.0f ', max(queue.lastToken + 1, now))
    local request = first
    while request and not (mayHold(request.limit) and wake(request, message .. request.id)) do
      request = findPending(request.position + 1, first.position + 32)
    end
    grant(request or first)
    granted = true
  end
  if granted then wakeFirstWaiter() end
end

-- Comes first in every script: removes what has ended by now, and grants what has become free by that.
local function bringUpToDate()
  if now >= queue.heldEnd or now >= queue.otherEnd then
    removeExpired()
    grantWaiting()
  end
end

-- For those who do not get the lock: who has it, behind a space. Nothing when that is not known.
local function holderText()
  return string.match(queue.holder, ' .*') or ''
end

-- The answer to a waiter that cannot join a read-only queue (see format-1.lua). It polls, and queues anew when the key is free.
local POLL_READ_ONLY = 'p200'

-- Renews a request and says how it stands: its token, or 'p' and in how many ms to ask again, because a lease ahead of it may
-- have ended by then, and who holds the lock. The end of another pending request lets only shared ones go on.
local function renewRequest(request, ttl, pendingTtl)
  local ends = now + (request.token == 0 and pendingTtl or ttl) * 1000
  if ends > request.ends then
    request.ends = ends
    putRequest(request)
  end
  if request.token > 0 then return request.token end
  local nextEnd = request.limit > 0 and min(queue.heldEnd, queue.otherEnd) or queue.heldEnd
  return 'p' .. max(0, math.ceil((nextEnd - now) / 1000)) .. holderText()
end

-- Ends a held request on behalf of somebody else. It stays known until its lease would have ended, to tell its holder.
local function endRequest(request, reason)
  queue.isReadOnly = nil
  removeRequest(request)
  if string.byte(request.client) == 32 then return end
  request.token = reason
  putRequest(request)
  countRequest(request)
  wake(request, 'c' .. request.id)
end
