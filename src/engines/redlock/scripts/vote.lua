-- Votes and releases, in the order in which they were made: one run for up to 16 of them.
--
-- KEYS[1] vote key of the node: what clients have to show (see members.ts)   KEYS[2 …] for each call: record of the name
-- ARGV[1] the vote key as the client knows it; "" with the restart guard off
-- then for each call
--   a vote:    request id and "|"; lease + rememberMs, ms; proposed counter, 16 digits; "lease||client" (see below)
--   a release: request id and "|"; "wake": wake the processes that wait, or ""
--
-- Returns one text, "s|µs" and an answer to each call, with line feeds in between; s is 0 where no call needed the time. To a
-- release: "1" or "0", whether there was a vote. To a vote:
--   digits                            the vote: the counter, now raised
--   "busy|counter|ms left|channel|client"  another request has the lock: its counter, what is left of its lease, its wake-up
--                                     channel, and its client, unless that is long (elections publish values with it)
--   "no-vote"                         the server has no vote, or the client does not know its process and its list of members
--   "end"                             the counter has reached its end
-- A release publishes "released|<how many processes are told>|<name>" for each process that waits.
--
-- The record of a name is its counter (16 digits) while nobody has the lock. Otherwise it is
--   "request id|counter|waiting|s|µs|lease|since|client"
-- waiting: "1" when a process waits; s, µs and lease: when the lease was set and for how many ms; since: when the lock was taken, ms,
-- empty before the first renewal. The record outlives the lease by rememberMs. This script is most of what a lock costs a server. So
-- the common cases take records apart by position, write no number as a text, and use no other keys.
local KEYS, ARGV, call, sub = KEYS, ARGV, redis.call, string.sub
local time, vote_key
local reply, at = "", 2
for index = 2, #KEYS do
  local key, request_id, option = KEYS[index], ARGV[at], ARGV[at + 1]
  local record, answer = call("GET", key), "0"

  if option == "wake" or option == "" then
    at = at + 2
    local length = #request_id
    if record and sub(record, 1, length) == request_id then
      answer = "1"
      -- What is left of the lease and rememberMs is enough: KEEPTTL costs half of PX.
      call("SET", key, sub(record, length + 1, length + 16), "KEEPTTL")
      if option == "wake" and sub(record, length + 18, length + 18) == "1" then
        local prefix = sub(KEYS[1], 1, -14)
        local name, now_s, channels = sub(key, #prefix + 6), call("TIME")[1], {}
        local waiting = call("HGETALL", prefix .. "wait:" .. name)
        for n = 1, #waiting, 2 do
          if tonumber(string.match(waiting[n + 1], "^(%d+)|")) > now_s * 1000 then channels[#channels + 1] = waiting[n] end
        end
        local message = "released|" .. #channels .. "|" .. name
        -- An ACL may deny either channel; see wakeup-listener.ts.
        for _, channel in ipairs(channels) do
          redis.pcall("PUBLISH", "holdfast:redlock:wakeup:" .. channel, message)
          if prefix ~= "holdfast:redlock:" then redis.pcall("PUBLISH", prefix .. "wakeup:" .. channel, message) end
        end
      end
    end
  else
    if not time then time, vote_key = call("TIME"), call("GET", KEYS[1]) end
    local counter = tonumber(record or 0)
    if vote_key ~= ARGV[1] and ARGV[1] ~= "" then
      answer = "no-vote"
    elseif not counter then
      -- Another request has the lock, or had it and its lease has ended.
      local holder, text, s, us, lease, at = string.match(record, "^([^|]*|)(%d+)|%d|(%d+)|(%d+)|(%d+)|%d*|()")
      if not holder then return redis.error_reply("FORMAT the lock is stored in an unknown format") end
      local left = (s - time[1]) * 1000 + math.ceil((us - time[2]) / 1000) + lease
      counter = tonumber(text)
      if holder ~= request_id and left > 0 then
        answer = "busy|" .. text .. "|" .. left .. "|" .. string.match(holder, "^[^.|]*") .. "|"
        if #record - at < 400 then answer = answer .. sub(record, at) end
      end
    elseif not record then
      -- A name that is new, or was forgotten, starts at the floor: no counter was above it when it was last moved, which is never
      -- longer ago than a forgotten name was last used.
      local node_key, now_ms = sub(KEYS[1], 1, -10), time[1] * 1000 + math.floor(time[2] / 1000)
      local node = call("HMGET", node_key, "high", "floor", "floor_at", "locks")
      local remember_ms = option - string.match(ARGV[at + 3], "^%d+")
      counter = tonumber(node[2] or 0)
      if now_ms < tonumber(node[3] or 0) or now_ms - (node[3] or 0) >= remember_ms then
        counter = math.max(tonumber(node[1] or 0), (time[1] + 1) * 1000000 + time[2])
        call("HSET", node_key, "floor", string.format("%.0f", counter), "floor_at", string.format("%.0f", now_ms))
      end
      if node[4] ~= "1" then call("HSET", node_key, "locks", "1") end
    end

    if answer == "0" then
      local text = ARGV[at + 2]
      local proposal = tonumber(text)
      -- A proposal more than an hour ahead of this node's clock comes from a wrong clock: it must not drag the counter along.
      if proposal > counter and proposal <= (time[1] + 3600) * 1000000 then
        counter = proposal
      else
        counter = counter + 1
        text = string.format("%016.0f", counter)
      end
      -- No counter is above what "high" says or this node's clock in µs + 1 s, whichever is higher.
      if counter > (time[1] + 1) * 1000000 + time[2] then
        local node_key = sub(KEYS[1], 1, -10)
        if counter > tonumber(call("HGET", node_key, "high") or 0) then call("HSET", node_key, "high", text) end
      end
      if counter > 9007199254740991 then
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
