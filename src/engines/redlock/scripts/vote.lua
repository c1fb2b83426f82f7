-- Up to 16 votes and releases, in the order in which they were made.
--
-- KEYS[1] vote key of the node (see members.ts)   KEYS[2 …] for each call, the record of the name
-- ARGV[1] the vote key as the client knows it; "" with the restart guard off
-- then for each call
--   a vote:    request id and "|"; lease + rememberMs, ms; proposed counter, 16 digits; "lease||client" (see below)
--   a release: request id and "|"; then one of
--     "drop"  delete the request's claim (see announce.lua) and notify no waiter
--     "wake"  serve the waiters if the record says that there are any
--     "next"  delete the request's claim, and serve the waiters if the name is free
--
-- Returns one string: "s|µs" and a response to each call, separated by line feeds. s is 0 if no call needed the time. A release
-- returns "1" or "0", whether there was a vote. A vote returns one of:
--   digits                            the vote: the counter, now raised
--   "busy|age|channel|client"         another request has the lock: for how many ms, its wake-up channel, and its client, unless
--                                     that is long (elections publish values with it)
--   "no-vote"                         the node may not vote, or the client does not know its run id and member list
--   "end"                             the counter is exhausted
--
-- Serving the waiters publishes
--   "probe|0|name"                          to find out whether the process of a claim is still connected
--   "vote|0,ms,vote key,request id|name"    to the oldest claim, for which the name is now reserved
--   "expires|ms|name"                       to the other processes: when that reservation expires
--   "released|number of processes|name"     to every process instead, if there is no claim or some process makes none
--
-- The record of a free name is its counter (16 digits). Otherwise it is
--   "request id|counter|waiting|s|µs|lease|since|client"
-- waiting: "1" if a process waits; s, µs and lease: when the lease was set and for how many ms; since: when the lock was acquired,
-- in ms, empty before the first renewal. The record outlives the lease by rememberMs. This script is most of what a lock costs a
-- server, so the common cases split records by position, format no numbers and use no other keys.
local KEYS, ARGV, call, sub = KEYS, ARGV, redis.call, string.sub
local time, vote_key

-- Returns the next counter as 16 digits, or nothing if it is exhausted. `text` is the proposal: the median of the nodes' clocks
-- in µs. No counter exceeds both "high" and this node's clock + 1 s.
local function next_counter(counter, text, time, vote_key_name)
  local proposal, now = tonumber(text), time[1] * 1000000 + time[2]
  if proposal > counter and proposal <= now + 1000000 then return text end
  -- A proposal that is further ahead would leave tokens above the clocks, from which they restart if all data is lost.
  counter = math.max(counter + 1, math.min(proposal, now))
  if counter > 9007199254740991 then return end
  text = string.format("%016.0f", counter)
  local node_key = string.sub(vote_key_name, 1, -10)
  if counter > tonumber(redis.call("HGET", node_key, "high") or 0) then redis.call("HSET", node_key, "high", text) end
  return text
end

local function serve_waiters(prefix, name, counter)
  local RESERVATION_MS = 250
  local waiting = call("HGETALL", prefix .. "wait:" .. name)
  if #waiting == 0 then return end
  if not time then time, vote_key = call("TIME"), call("GET", KEYS[1]) end
  local now_ms = time[1] * 1000 + math.floor(time[2] / 1000)

  -- Returns whether the process is subscribed. An ACL may deny either channel; see wakeups.ts.
  local function publish(channel, event)
    local message = event .. "|" .. name
    local plain = redis.pcall("PUBLISH", "holdfast:redlock:wakeup:" .. channel, message)
    local prefixed = prefix ~= "holdfast:redlock:" and redis.pcall("PUBLISH", prefix .. "wakeup:" .. channel, message)
    return (tonumber(plain) or 0) + (tonumber(prefixed) or 0) > 0
  end

  local channels, hands_off = {}, true
  for n = 1, #waiting, 2 do
    if tonumber(string.match(waiting[n + 1], "^%d+")) > now_ms then
      channels[#channels + 1] = waiting[n]
      -- A process that makes no claims would starve, because the lock would never be free.
      if not string.find(waiting[n + 1], '^%d+|{"claims":true') then hands_off = false end
    end
  end

  local token = hands_off and next_counter(counter, "0", time, KEYS[1])
  local claims = token and call("HGETALL", prefix .. "claims:" .. name) or {}
  while #claims > 0 do
    local first, lowest
    for n = 2, #claims, 2 do
      local ticket = tonumber(string.match(claims[n], "^%d+|%d+|(%d+)"))
      if not first or ticket < lowest or ticket == lowest and claims[n - 1] < claims[first - 1] then first, lowest = n, ticket end
    end
    local claim = table.remove(claims, first)
    local id = table.remove(claims, first - 1)
    local expiry, shown_key, keep_ms, client = string.match(claim, "^(%d+)|%d+|%d+|([^|]*)|(%d+)|%d+|(.*)$")
    local chosen = string.match(id, "^[^.]*")
    call("HDEL", prefix .. "claims:" .. name, id)
    if tonumber(expiry) > now_ms and publish(chosen, "probe|0") then
      local reservation = id .. token .. "|1|" .. time[1] .. "|" .. time[2] .. "|" .. RESERVATION_MS .. "||" .. client
      call("SET", prefix .. "lock:" .. name, reservation, "PX", keep_ms)
      publish(chosen, string.format("vote|0,%.0f,%s,%s", now_ms, shown_key, sub(id, 1, -2)))
      for _, channel in ipairs(channels) do
        if channel ~= chosen then publish(channel, "expires|" .. RESERVATION_MS) end
      end
      return
    end
  end
  for _, channel in ipairs(channels) do publish(channel, "released|" .. #channels) end
end

local reply, at = "", 2
for index = 2, #KEYS do
  local key, request_id, option = KEYS[index], ARGV[at], ARGV[at + 1]
  local record, answer = call("GET", key), "0"

  if option == "wake" or option == "next" or option == "drop" then
    local length, counter, serves = #request_id, record, option == "next"
    if record and sub(record, 1, length) == request_id then
      answer, counter = "1", sub(record, length + 1, length + 16)
      -- What is left of the lease and rememberMs is enough: KEEPTTL costs half of PX.
      if redis.pcall("SET", key, counter, "KEEPTTL").err then
        call("HDEL", sub(KEYS[1], 1, -10), "") -- changes nothing; see full-memory.lua
        call("SET", key, counter, "KEEPTTL")
      end
      serves = serves or option == "wake" and sub(record, length + 18, length + 18) == "1"
    end
    if serves or option == "drop" then
      local prefix = sub(KEYS[1], 1, -14)
      local name = sub(key, #prefix + 6)
      call("HDEL", prefix .. "claims:" .. name, request_id)
      counter = serves and tonumber(counter)
      if counter then serve_waiters(prefix, name, counter) end
    end
    at = at + 2
  else
    if not time then time, vote_key = call("TIME"), call("GET", KEYS[1]) end
    local counter = tonumber(record or 0)
    if vote_key ~= ARGV[1] and ARGV[1] ~= "" then
      answer = "no-vote"
    elseif not counter then
      -- A request has the lock, or its lease has expired.
      local holder, text, s, us, lease, since, at = string.match(record, "^([^|]*|)(%d+)|%d|(%d+)|(%d+)|(%d+)|(%d*)|()")
      if not holder then return redis.error_reply("FORMAT the lock is stored in an unknown format") end
      local left = (s - time[1]) * 1000 + math.ceil((us - time[2]) / 1000) + lease
      counter = tonumber(text)
      if holder == request_id and left > 0 then
        -- A repeated or late vote must not replace a lease that has been renewed since.
        answer = text
      elseif left > 0 then
        local age = since == "" and lease - left or time[1] * 1000 + math.floor(time[2] / 1000) - since
        answer = "busy|" .. age .. "|" .. string.match(holder, "^[^.|]*") .. "|"
        if #record - at < 400 then answer = answer .. sub(record, at) end
      end
    end

    if answer == "0" and counter == 0 then
      -- A forgotten name was last used at least rememberMs ago. Starting from then instead of now keeps a clock that is briefly
      -- ahead out of the tokens.
      local node_key = sub(KEYS[1], 1, -10)
      local node = call("HMGET", node_key, "high", "floor", "locks")
      local remember_ms = option - string.match(ARGV[at + 3], "^%d+")
      counter = math.max(tonumber(node[1] or 0), tonumber(node[2] or 0), (time[1] + 1) * 1000000 + time[2] - remember_ms * 1000)
      if node[3] ~= "1" then call("HSET", node_key, "locks", "1") end
    end

    if answer == "0" then
      local text = next_counter(counter, ARGV[at + 2], time, KEYS[1])
      if not text then
        answer = "end"
      else
        answer = text
        call("SET", key, request_id .. text .. "|0|" .. time[1] .. "|" .. time[2] .. "|" .. ARGV[at + 3], "PX", option)
      end
    end
    at = at + 4
  end
  reply = reply .. "\n" .. answer
end
return (time and time[1] .. "|" .. time[2] or "0|0") .. reply
