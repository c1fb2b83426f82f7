-- Adds requests to the queues of their names, unless they are there already, and says how each stands. Renews them as well.
--
-- KEYS[n]       the names' keys (in a Cluster all the same)
-- ARGV[1]       the channel of the caller's process, a space, the description of the client: the same for all
-- ARGV[6n-4..]  request id, TTL in ms once held, TTL in ms while pending, minimum hold in ms, limit (0: exclusive), and 'w'
--               wait, 'n' do not wait, 's' steal
-- Returns       for each its token (held), 'p' .. in how many ms to ask again (pending) or 'b' (busy); behind the latter two a
--               space and the description of a holder, if it is known. Then wake-ups for the caller's process. A single entry is
--               returned without the list.

local time = redis.call('TIME')
local now = time[1] * 1000000 + time[2]
local answers, others, state = {}, nil, nil

-- Free names first, without the code of the queue: their whole state is one string. See queue/storage.lua.
for n = 1, #KEYS do
  local key, at = KEYS[n], 6 * n - 4
  -- MGET does not fail when the key is a hash.
  state = redis.call('MGET', key)[1] or redis.call('HGET', key, 'queue')
  if state and #state == 9 and string.byte(state) == 70 or not state and redis.call('EXISTS', key) == 0 then
    local token = now
    if state then
      local last = struct.unpack('<d', state, 2)
      if token <= last then token = last + 1 end
    end
    assert(token < 9007199254740991, 'the token would not be exact any more')
    local id, ttl, minHold, limit = ARGV[at], tonumber(ARGV[at + 1]), tonumber(ARGV[at + 3]), tonumber(ARGV[at + 4])
    local held = 'H' .. struct.pack('<dddddBc0', token, now + ttl * 1000, now, minHold, limit, #id, id) .. ARGV[1]
    redis.call('SET', key, held, 'PX', math.ceil(math.max(ttl, minHold)) + REMEMBER_MS)
    answers[n] = token
  else
    others = others or {}
    others[#others + 1] = n
  end
end
if not others then
  if #answers == 1 then return answers[1] end
  return answers
end

local callerChannel = string.match(ARGV[1], '^%S+')
-- include: queue

local function stealLock()
  queue.isReadOnly = nil
  for _, request in ipairs(allRequests()) do
    if request.token > 0 then endRequest(request, STOLEN) end
  end
end

local function addRequest(id, ttl, pendingTtl, minHold, limit, manner)
  local known = findRequest(id)
  if known and known.token >= 0 then return renewRequest(known, ttl, pendingTtl) end
  if manner == 's' then stealLock() end
  if queue.isReadOnly then return (manner == 'n' and 'b' or POLL_READ_ONLY) .. holderText() end
  local request = {
    id = id, token = 0, ends = now + ttl * 1000, since = now, minHold = minHold, limit = limit, position = 0,
    client = ARGV[1],
  }
  if mayHold(limit) and (manner == 's' or queue.waiting == 0) then
    grant(request)
    return request.token
  end
  if manner == 'n' then return 'b' .. holderText() end
  request.ends = 0
  request.position = queue.nextPosition
  queue.nextPosition = request.position + 1
  queue.changes['#' .. request.position] = id
  local answer = renewRequest(request, ttl, pendingTtl)
  countRequest(request)
  return answer
end

for _, n in ipairs(others) do
  local at = 6 * n - 4
  openQueue(KEYS[n], #KEYS == 1 and state)
  bringUpToDate()
  answers[n] = addRequest(
    ARGV[at], tonumber(ARGV[at + 1]), tonumber(ARGV[at + 2]), tonumber(ARGV[at + 3]), tonumber(ARGV[at + 4]), ARGV[at + 5]
  )
  saveQueue()
end
return reply(answers)
