-- Compares the server with its recovery marker, and records a restart, a failover or a flush. See internals/design/recovery.md.
--
-- KEYS[1]   the marker
-- ARGV[1]   the server, as this script last returned it to the caller, or ''       ARGV[2]  how many ms ago
-- ARGV[3]   the marker's createdAt at that time       ARGV[4]  its lossAt       ARGV[5]  its cause
-- ARGV[6]   recoveryMs
-- ARGV[7]   the channels for a roll call, separated by spaces, or '' for none
-- ARGV[8]   '1' to leave a flush to a later check, because the caller's subscription may be down
-- ARGV[9]   the deadline of the roll call that the caller answers, or ''       ARGV[10]  a unique id of that answer
-- Returns   the server, createdAt, lossAt, cause, and the ms since lossAt; the ms until a closed marker opens, and since it was
--           created; the ms for which the server has run; the error of a refused write, or ''
--
-- The marker is one line of fields, separated by spaces. Times are microseconds of the server's clock.
--   state       'open', or 'closed' during a roll call; request.lua and restore.lua read it
--   runId       run_id, or '-' if no client may read it
--   formerId    master_replid2, which a promotion sets, or '-'
--   lossAt      the last restart, failover or unanswered roll call, or 0
--   cause       'restart', 'failover' or '-'. An unanswered roll call is stored as 'restart', and returned as 'flush'.
--   createdAt
--   deadline    when a roll call ends without all answers; 0 once that has happened
--   unanswered  the number of subscribers that have not answered yet
--   answers     the ids of the answers so far, each followed by a comma

local time = redis.call('TIME')
local now = time[1] * 1000000 + time[2]
local knownServer, knownAt = ARGV[1], now - ARGV[2] * 1000
local knownCreatedAt, knownLossAt, knownCause = tonumber(ARGV[3]), tonumber(ARGV[4]), ARGV[5]
local channels = ARGV[7]

-- The reply, or nothing if the server denies the command or does not have it.
local function optional(...)
  local hasReturned, reply = pcall(redis.pcall, ...)
  if hasReturned and not (type(reply) == 'table' and reply.err) then return reply end
end

local info = (optional('INFO', 'server') or '') .. (optional('INFO', 'replication') or '')
if string.find(info, 'role:slave', 1, true) then return redis.error_reply('READONLY the server is a replica.') end
local runId = string.match(info, 'run_id:(0*[1-9a-zA-Z]%w*)') or '-' -- some services report zeros
local formerId = string.match(info, 'master_replid2:(0*[1-9a-f]%x*)') or '-'

-- The server subtracts two times in whole seconds, so it may have run for a second less.
local uptime = string.match(info, 'uptime_in_seconds:(%d+)')
local startedAt = uptime and now - math.max(0, uptime - 1) * 1000000

local function hasRun(command)
  return string.find(optional('INFO', 'commandstats') or '', 'cmdstat_' .. command .. ':calls=[1-9]')
end

-- From 7.4, Redis counts a flush late or never. Objects that it frees in the background may therefore stem from one.
local function mayHaveBeenFlushed()
  if hasRun('flush%l+') then return true end
  local major, minor = string.match(info, 'redis_version:(%d+)%.(%d+)')
  if major and major * 100 + minor < 704 then return false end
  return string.find(optional('INFO', 'memory') or '', 'lazyfree[%l_]*_objects:[1-9]')
end

-- A replica can be promoted before it has received the marker. Its formerId does not show that once it has a replica itself.
local function mayHaveBeenPromotedEmpty()
  return (hasRun('replicaof') or hasRun('slaveof')) and not mayHaveBeenFlushed()
end

-- A master forgets its formerId when it frees its backlog, which is no change.
local function differs(otherRunId, otherFormerId)
  if runId == '-' or otherRunId == nil or otherRunId == '-' then return false end
  return otherRunId ~= runId or formerId ~= '-' and otherFormerId ~= formerId
end

local function parse(text)
  local itsRunId, itsFormerId, lossAt, cause, createdAt, deadline, unanswered, answers =
    string.match(text, '^%l+ (%S+) (%S+) (%d+) (%S+) (%d+) (%d+) (%d+) (%S*)$')
  assert(itsRunId, 'HOLDFAST_UNKNOWN_FORMAT')
  return {
    runId = itsRunId, formerId = itsFormerId, lossAt = tonumber(lossAt), cause = cause, createdAt = tonumber(createdAt),
    deadline = tonumber(deadline), unanswered = tonumber(unanswered), answers = answers,
  }
end

local stored = redis.call('MGET', KEYS[1])[1]
local isNew = not stored
local marker = stored and parse(stored) or {
  runId = '-', formerId = '-', lossAt = 0, cause = '-', createdAt = now, deadline = now + ARGV[6] * 1000, unanswered = 0, answers = '',
}
local refusal = ''

local function save()
  local text = string.format(
    '%s %s %s %.0f %s %.0f %.0f %d %s', marker.unanswered > 0 and 'closed' or 'open', marker.runId, marker.formerId,
    marker.lossAt, marker.cause, marker.createdAt, marker.deadline, marker.unanswered, marker.answers
  )
  if text == stored then return end
  redis.pcall('HDEL', KEYS[1], '') -- lets the script write although memory is full; see `write` in queue/basics.lua
  refusal = redis.pcall('SET', KEYS[1], text).err or ''
  stored = text
end

-- The former server has served locks until `servedAt` or later. Only a restart has a known time, so anything else is dated now.
local function recordLoss(servedAt)
  if formerId == '-' and startedAt and startedAt >= servedAt then
    marker.lossAt, marker.cause = startedAt, 'restart'
  else
    marker.lossAt, marker.cause = now, 'failover'
  end
end

-- Closes the server until each subscriber has restored its locks. A flush ends no subscription.
local function callRoll(hasWitness)
  local hasCalled = false
  for channel in string.gmatch(channels, '%S+') do
    local heard = optional('PUBLISH', channel, string.format('%.0f', marker.deadline))
    -- PUBLISH also counts the subscribers of patterns, which never answer.
    local counted = heard ~= 0 and optional('PUBSUB', 'NUMSUB', channel)
    marker.unanswered = marker.unanswered + (counted and counted[2] or heard or 0)
    hasCalled = hasCalled or heard ~= nil
  end
  if marker.unanswered > 0 then return end
  -- Without any subscriber, the holders of a server that was in use cannot be reached. A new client that may not call them has
  -- only the statistics to tell a flushed server from an unused one.
  if hasWitness or not hasCalled and mayHaveBeenFlushed() then marker.unanswered = 1 end
end

local function answer(id)
  if marker.unanswered == 0 or string.find(marker.answers, id .. ',', 1, true) then return end
  marker.unanswered, marker.answers = marker.unanswered - 1, marker.answers .. id .. ','
end

-- A holder that has not answered has lost its locks, and its lease may be longer than the call.
local function giveUpRollCall()
  marker.unanswered, marker.deadline = 0, 0
  if marker.lossAt < marker.createdAt then marker.lossAt, marker.cause = math.min(marker.createdAt, now), 'restart' end
end

local knewAnother = differs(string.match(knownServer, '^(%S+) (%S+)$'))
if differs(marker.runId, marker.formerId) then recordLoss(0) end
if knewAnother then
  if marker.lossAt < knownAt then
    recordLoss(knownAt)
    -- The change precedes a marker that this server has received since then, as after a flush.
    if marker.createdAt > knownAt then marker.lossAt = math.min(marker.lossAt, marker.createdAt) end
  end
elseif marker.createdAt ~= knownCreatedAt and knownLossAt > marker.lossAt then
  -- A flush has erased the record of that loss.
  marker.lossAt, marker.cause = knownLossAt, knownCause == 'flush' and 'restart' or knownCause
end
-- The clock may have been set back.
marker.lossAt = math.min(marker.lossAt, now)
if runId ~= '-' then marker.runId, marker.formerId = runId, formerId end

local isPostponed = isNew and not knewAnother and ARGV[8] == '1'
if not isPostponed then
  if isNew and channels ~= '' then
    if knownServer == '' and mayHaveBeenPromotedEmpty() then marker.lossAt, marker.cause = now, 'failover' end
    -- A server that refuses writes still delivers messages.
    save()
    if refusal == '' then callRoll(knownServer ~= '' and not knewAnother) end
  end
  if now >= marker.deadline and marker.unanswered > 0 then giveUpRollCall() end
  if tonumber(ARGV[9]) == marker.deadline then answer(ARGV[10]) end
  if marker.unanswered == 0 then marker.answers = '' end
  save()
end

local cause = marker.deadline == 0 and marker.lossAt == marker.createdAt and 'flush' or marker.cause

local function text(number) return string.format('%.0f', number) end
return {
  runId .. ' ' .. formerId, text(marker.createdAt), text(marker.lossAt), cause, text(math.floor((now - marker.lossAt) / 1000)),
  text(marker.unanswered > 0 and math.ceil((marker.deadline - now) / 1000) or 0), text((now - marker.createdAt) / 1000),
  text((now - (startedAt or 0)) / 1000), refusal,
}
