-- Takes requests out of their queues: a held lock is released, a pending request is withdrawn. Grants the lock to the next.
-- Nothing happens to a request that is not there.
--
-- KEYS[n]     the names' keys (in a Cluster all the same)
-- ARGV[1]     the channel of the caller's process
-- ARGV[2n..]  request id, and '1': a minimum hold that is not over keeps the lock taken, or '0': it does not
-- Returns     0, or a 0 for each request followed by the wake-ups for the caller's process

local redis, KEYS, ARGV = redis, KEYS, ARGV
local others, state

-- Names with one holder and no waiters first, without the code of the queue. See queue/storage.lua. What comes behind another
-- request of its name has to wait for its turn.
for n = 1, #KEYS do
  local key, id = KEYS[n], ARGV[2 * n]
  -- MGET does not fail when the key is a hash.
  state = redis.call('MGET', key)[1] or redis.call('HGET', key, 'queue')
  local done = not state
  if state and #state >= 42 + #id and not (others and others[key]) then
    -- Read as an 'H' string: the token is followed by two times, the minimum hold, the limit, and the length of the request id.
    local kind, token, _, _, minHold, _, length = struct.unpack('<Bc8ddddB', state)
    if kind == 72 and string.sub(state, 43, 42 + length) == id and (minHold == 0 or ARGV[2 * n + 1] == '0') then
      -- Refused when memory is full: then it is done below.
      done = not redis.pcall('SET', key, 'F' .. token, 'PX', REMEMBER_MS).err
    end
  end
  if not done then
    others = others or {}
    others[#others + 1] = n
    others[key] = true
  end
end
if not others then return 0 end

local time = redis.call('TIME')
local now = time[1] * 1000000 + time[2]
local callerChannel = ARGV[1]
-- include: queue

for _, n in ipairs(others) do
  openQueue(KEYS[n], #KEYS == 1 and state)
  local request = findRequest(ARGV[2 * n])
  local keepsHold = false
  if request and request.token >= 0 then
    removeRequest(request)
    keepsHold = request.token > 0 and ARGV[2 * n + 1] == '1' and request.since + request.minHold * 1000 > now
    if keepsHold then keepHold(request) end
  end
  bringUpToDate()
  grantWaiting()
  -- Last, so that it does not go to a waiter whose own lease has ended.
  if keepsHold then wakeFirstWaiter() end
  saveQueue()
end
local answers = {}
for n = 1, #KEYS do answers[n] = 0 end
return reply(answers)
