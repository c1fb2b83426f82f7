-- Renews the leases of many names. Only a request's own lock is renewed. A lock that this node has lost is set again, as a new vote
-- for the same request, with the counter raised to its token or above. A lease is never made shorter.
--
-- KEYS[1] record of the node   KEYS[2 …] records of names (see vote.lua)
-- ARGV[1] vote key, as for vote.lua   ARGV[2] rememberMs
-- then four for each name: request id, lease ms, token to set the lock again with ("0": do not), client JSON
--
-- Returns {verdict, s, µs, answer …}: "no-vote" alone, or "ok" and for each name
--   "held"    renewed
--   "joined"  was missing, set again: counts from the next round on
--   "missing" is missing
--   "evicted" was evicted
--   "lost"    another request has it
local time = redis.call("TIME")
local now_ms = time[1] * 1000 + math.floor(time[2] / 1000)
local node = redis.call("HMGET", KEYS[1], "key", "high", "floor")
if ARGV[1] ~= "" and node[1] ~= ARGV[1] then return { "no-vote", time[1], time[2] } end
local high, floor = tonumber(node[2] or 0), tonumber(node[3] or 0)

local function store(key, request_id, counter, waiting, lease_ms, since, client)
  local from = time[1] .. "|" .. time[2] .. "|" .. lease_ms
  redis.call("SET", key, request_id .. "|" .. counter .. "|" .. waiting .. "|" .. from .. "|" .. since .. "|" .. client,
    "PX", string.format("%.0f", lease_ms + ARGV[2]))
end

-- The counter of a node that missed the vote or restored the lock differs from the token, which readers and evict.lua need.
local function note_token(request_id, counter, token, lease_ms)
  if token == "0" or tonumber(counter) == tonumber(token) then return end
  redis.call("SET", KEYS[1] .. ":token:" .. request_id, token, "PX", string.format("%.0f", lease_ms + 1))
end

local function renew(key, request_id, lease_ms, token, client)
  local record = redis.call("GET", key) or "0"
  local holder, counter, waiting, s, us, lease, since = string.match(record, "^([^|]*)|(%d+)|(%d)|(%d+)|(%d+)|(%d+)|(%d*)|")
  local left = 0
  if holder then left = (s - time[1]) * 1000 + math.ceil((us - time[2]) / 1000) + lease end
  if holder == request_id and left > 0 then
    if since == "" then since = string.format("%.0f", s * 1000 + math.floor(us / 1000)) end
    if left < tonumber(lease_ms) then store(key, request_id, counter, waiting, lease_ms, since, client) end
    note_token(request_id, counter, token, math.max(left, tonumber(lease_ms)))
    return "held"
  end
  if redis.call("GET", KEYS[1] .. ":evicted:" .. request_id) then return "evicted" end
  -- A later token proves that a transfer has ended, although its taker did not reach this node.
  local in_transit = holder and string.match(holder, "^handed%-over%.(%d+)$")
  if left > 0 and not (in_transit and tonumber(in_transit) < tonumber(token)) then return "lost" end
  if token == "0" then return "missing" end

  local raised = math.max(math.max(tonumber(counter or record), floor) + 1, tonumber(token))
  local text = string.format("%016.0f", raised)
  store(key, request_id, text, "0", lease_ms, string.format("%.0f", now_ms), client)
  note_token(request_id, text, token, lease_ms)
  if raised > high then
    high = raised
    redis.call("HSET", KEYS[1], "high", text)
  end
  return "joined"
end

local reply = { "ok", time[1], time[2] }
for index = 2, #KEYS do
  local at = 4 * index - 5
  reply[#reply + 1] = renew(KEYS[index], ARGV[at], ARGV[at + 1], ARGV[at + 2], ARGV[at + 3])
end
return reply
