-- Weighted requests store a derived limit (see src/core/contract/queue.ts), so the grant rule only counts holders.

-- Derives the limits of all weighted requests again, and returns the limit of `newcomer`, a client, if it were appended.
-- Call it only on an up-to-date queue: a hold that is briefly absent would not be counted.
local function deriveLimits(newcomer)
  local list = {}
  for _, request in ipairs(allRequests()) do
    if request.token >= 0 and request.limit > 0 then list[#list + 1] = request end
  end
  table.sort(list, isAhead)
  local permits, extra = NEVER, 0
  local function limitOf(client)
    local weight, own = weightOf(client)
    permits, extra = min(permits, own), extra + weight - 1
    return max(1, permits - extra)
  end
  if queue.limit > 0 then queue.limit, queue.limitHolders = NEVER, 0 end
  for _, request in ipairs(list) do
    local limit = request.limit
    if isWeighted(request.client) then limit = limitOf(request.client) else permits = min(permits, limit) end
    if limit ~= request.limit then
      request.limit = limit
      putRequest(request)
    end
    if request.token > 0 then countLimit(limit) end
  end
  queue.hasStaleLimits = nil
  return newcomer and limitOf(newcomer)
end

