-- Wake-ups: how a process learns at once what has happened to its request. One that gets lost costs time only, because the
-- process hears the same from its next renewal.
--   'g' TOKEN ' ' REQUEST ID   the request is granted
--   'c' REQUEST ID             something has changed: renew the request to learn what

-- For the caller's own process; they travel with the answer.
local callerWakeups = {}

-- Returns false if the request's process is no longer subscribed. A Cluster node cannot tell, because it knows only its
-- own subscribers. A channel that ends with '~' belongs to a process that polls.
local function wake(request, message)
  local channel = string.match(request.client, '^%S+')
  if channel == callerChannel then
    callerWakeups[#callerWakeups + 1] = message
    return true
  end
  local received = redis.pcall('PUBLISH', channel, message) -- never fails the script: its writes would stay half done
  return received ~= 0 or IN_CLUSTER or string.sub(channel, -1) == '~'
end

-- The answers, followed by the wake-ups for the caller's process. A single entry is returned without the list.
local function reply(answers)
  local refusal = replicaError()
  if refusal then return refusal end
  for _, message in ipairs(callerWakeups) do answers[#answers + 1] = message end
  if #answers == 1 then return answers[1] end
  return answers
end
