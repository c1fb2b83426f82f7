-- Removes expired requests and disconnected waiters, and grants the next ones. Part of request.sql and release.sql.
-- The n-th request of a queue is held if n is at most the lowest `max_holders` up to and including it (`heldPrefix` in TypeScript).
-- :name :request_id :ttl_us (a request granted by its own command gets its full lease)
-- Reads @now, and LAST_INSERT_ID(), which is below all new tokens. Sets @first and @last_held, the range of new grants,
-- @weighted_left, whether a weighted request has expired or left, and @dropped, the number of disconnected waiters removed.
--
-- To avoid reading every shared holder again, the rule resumes from the checkpoint in the name's row (see schema.sql). The
-- checkpoint's limit is still exact if the first holder has that limit. Without a checkpoint, the rule starts at the front.
-- Released requests whose minimum hold is running have an `expires_us` below -@now, and are not read.
SELECT COUNT(IF(kept_until_us <= @now, token, NULL)), MAX(expires_us), MAX(kept_until_us <= @now AND RIGHT(client, 2) = ']]')
FROM holdfast_requests FORCE INDEX (by_expiry)
WHERE name = :name AND expires_us BETWEEN -@now AND @now
INTO @ended_holders, @last_end_us, @weighted_left;

SELECT
  COALESCE(MAX(names.since_us) - @ended_holders, 0),
  COALESCE(MAX(names.max_holders), 4294967295),
  COALESCE(MAX(names.kept_until_us), -9223372036854775807)
FROM holdfast_names AS names
WHERE names.name = :name AND names.has_queue = 1 AND names.token IS NOT NULL AND names.max_holders = (
  SELECT IF(head.token IS NULL, 0, head.max_holders) FROM holdfast_requests AS head FORCE INDEX (PRIMARY)
  WHERE head.name = :name AND GREATEST(head.expires_us, head.kept_until_us) > @now ORDER BY head.position LIMIT 1)
INTO @holders, @lowest_limit, @after;

-- The rule need not look beyond the first request that stays and leaves no room for another. The request that is being added
-- always stays. SET would take row locks for this subquery.
SELECT (SELECT position FROM holdfast_requests FORCE INDEX (PRIMARY)
  WHERE name = :name AND position > @after AND LEAST(max_holders, @lowest_limit) <= @holders + 1
    AND GREATEST(expires_us, kept_until_us) > @now AND (request_id = :request_id OR NOT :disconnected)
  ORDER BY position LIMIT 1)
INTO @until;

-- If there is room for a holder, the disconnected waiters ahead of that request expire, and are removed with the others.
UPDATE holdfast_requests FORCE INDEX (PRIMARY) SET expires_us = COALESCE(@last_end_us, 0)
WHERE @holders < @lowest_limit AND name = :name AND position > @after AND position < COALESCE(@until, 9223372036854775807)
  AND expires_us > @now AND request_id <> :request_id AND :disconnected;
SET @dropped = ROW_COUNT(), @last_end_us = IF(ROW_COUNT() > 0, COALESCE(@last_end_us, 0), @last_end_us);

-- A range scan also locks the row that ends it. That row must not belong to the next name, so the last value is deleted separately.
DELETE request FROM holdfast_requests AS request FORCE INDEX (by_expiry)
WHERE name = :name AND expires_us >= -@now AND expires_us < @last_end_us AND kept_until_us <= @now;
DELETE request FROM holdfast_requests AS request FORCE INDEX (by_expiry)
WHERE name = :name AND expires_us = @last_end_us AND kept_until_us <= @now;

-- MariaDB computes a running MIN() in quadratic time. The equivalent used here: the n-th request allows at most `max_holders`
-- holders if it is among them, and n - 1 otherwise.
WITH front AS (
  SELECT position, max_holders, ROW_NUMBER() OVER (ORDER BY position) AS nth
  FROM holdfast_requests FORCE INDEX (PRIMARY)
  WHERE name = :name AND position > @after AND position <= COALESCE(@until, 9223372036854775807)
)
SELECT MIN(position), MAX(position), @holders + COUNT(*), LEAST(@lowest_limit, COALESCE(MIN(max_holders), @lowest_limit))
FROM front, (SELECT MIN(GREATEST(max_holders, @holders + nth - 1)) AS holders FROM front) AS allowed
WHERE @holders + nth <= LEAST(allowed.holders, @lowest_limit)
INTO @first, @last_held, @new_holders, @new_limit;

-- Each grant gets its own token, in queue order.
UPDATE holdfast_requests FORCE INDEX (PRIMARY) SET
  token = LAST_INSERT_ID() + 1 + position - @first,
  since_us = @now,
  kept_until_us = IF(min_hold_us > 0, @now + min_hold_us, 0),
  expires_us = IF(request_id = :request_id, GREATEST(expires_us, @now + :ttl_us), expires_us)
WHERE name = :name AND position >= @first AND position <= @last_held AND token IS NULL;

-- Store the new checkpoint. A queue without holders is empty. If the last holder has left, its position may be used again.
UPDATE holdfast_names SET
  last_token = LAST_INSERT_ID() + COALESCE(1 + @last_held - @first, 0),
  token = last_token,
  has_queue = @new_holders > 0,
  max_holders = @new_limit,
  expires_us = 0,
  kept_until_us = COALESCE(@last_held,
    (SELECT MAX(held.position) FROM holdfast_requests AS held WHERE held.name = :name AND held.position <= @after), 0),
  since_us = IF(@new_holders > 0, @new_holders, @now)
WHERE name = :name AND (has_queue = 1 OR @new_holders > 0);
