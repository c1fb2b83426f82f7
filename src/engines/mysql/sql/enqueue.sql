-- Appends an exclusive request to a queue. It waits behind live requests, or is granted if the queue is empty, as when the holder
-- has just left. Neither case affects another request, so this omits most of request.sql.
-- :name :request_id :ttl_us :pending_ttl_us :min_hold_us :wakeup_lock :marker :client
-- Result: `request`, as in state.sql. Without it, the request has its place in the queue, but request.sql must follow.
START TRANSACTION;

-- Lock the name until the commit. A waiter at the end leaves the checkpoint valid.
INSERT INTO holdfast_names (name, last_token) VALUES (:name, :now)
ON DUPLICATE KEY UPDATE token = token + (has_queue = 1 AND token = last_token), last_token = last_token + 1;

SET @now = :now;

-- Move a holder from the name's row to the queue.
REPLACE INTO holdfast_requests
  (name, position, request_id, token, shared, max_holders, expires_us, kept_until_us, min_hold_us, since_us, wakeup_lock, client)
SELECT name, 0, request_id, token, shared, max_holders, expires_us, kept_until_us, 0, since_us, wakeup_lock, client
FROM holdfast_names WHERE name = :name AND has_queue = 0 AND GREATEST(expires_us, kept_until_us) > @now;

SELECT COALESCE(MAX(position) + 1, 0), MIN(position), MIN(expires_us) FROM holdfast_requests WHERE name = :name
INTO @position, @head, @first_end_us;

-- A new queue has no checkpoint. LAST_INSERT_ID() keeps the token for a grant.
UPDATE holdfast_names SET has_queue = 1, token = NULL, expires_us = 0, kept_until_us = 0,
  last_token = LAST_INSERT_ID(GREATEST(last_token, @now))
WHERE name = :name AND (has_queue = 0 OR @head IS NULL);

-- A repeated command inserts nothing, even if the request was evicted or stolen, and therefore has no result.
INSERT INTO holdfast_requests
  (name, position, request_id, token, shared, max_holders, expires_us, kept_until_us, min_hold_us, since_us, wakeup_lock, client)
SELECT :name, @position, :request_id, IF(@head IS NULL, LAST_INSERT_ID(), NULL), 0, 1,
  @now + IF(@head IS NULL, :ttl_us, :pending_ttl_us), IF(@head IS NULL, IF(:min_hold_us > 0, @now + :min_hold_us, 0), -:marker),
  :min_hold_us, @now, :wakeup_lock, :client
FROM DUAL WHERE NOT EXISTS (SELECT 1 FROM holdfast_losses AS loss WHERE loss.request_id = :request_id)
ON DUPLICATE KEY UPDATE shared = shared;

SELECT 'request' AS result, mine.token, @first_end_us - @now AS recheck_us, ahead.wakeup_lock,
  IF(LENGTH(head.client) < 400, head.client, NULL) AS holder
FROM holdfast_requests AS mine
LEFT JOIN holdfast_requests AS ahead ON ahead.name = :name AND ahead.position = @position - 1
LEFT JOIN holdfast_requests AS head ON head.name = :name AND head.position = @head
WHERE mine.name = :name AND mine.position = @position AND (@head IS NULL OR @first_end_us > @now);

COMMIT;
