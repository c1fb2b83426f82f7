-- A request joins the queue of a name; one that already exists is renewed. Grants the requests that now fit.
-- :name :request_id :shared :max_holders :ttl_us :pending_ttl_us :min_hold_us :wakeup_lock :marker :client
-- :steal (1: ends all holders and goes first) :waits (0: leaves again unless it is granted at once)
-- Results: `request`, its state (none if it has left again); `granted`, the requests that this transaction granted;
-- `weighted-left`, if the limits must be derived again; `dropped`, if a disconnected waiter was removed.
START TRANSACTION;

-- Lock the name, and thereby its queue, until the commit. LAST_INSERT_ID() keeps the number below the new tokens.
-- Discard a checkpoint that another transaction has made obsolete.
INSERT INTO holdfast_names (name, last_token) VALUES (:name, LAST_INSERT_ID(:now))
ON DUPLICATE KEY UPDATE token = IF(has_queue = 1 AND token <> last_token, NULL, token),
  last_token = LAST_INSERT_ID(GREATEST(last_token + 1, :now));

-- The time is read after the wait for that lock.
SET @now = :now;

-- Move a holder from the name's row to the queue. The queue can have a leftover row only after an operator has deleted the name's
-- row; it is replaced.
REPLACE INTO holdfast_requests
  (name, position, request_id, token, shared, max_holders, expires_us, kept_until_us, min_hold_us, since_us, wakeup_lock, client)
SELECT name, 0, request_id, token, shared, max_holders, expires_us, kept_until_us, 0, since_us, wakeup_lock, client
FROM holdfast_names WHERE name = :name AND has_queue = 0 AND GREATEST(expires_us, kept_until_us) > @now;

-- A steal is recorded for as long as TCP may deliver a copy of it. A copy does not steal, and does not add its request again.
-- A lease can outlast that record, so a request that exists or has lost its lock does not steal either.
INSERT IGNORE INTO holdfast_losses (request_id, reason, until_us)
SELECT CONCAT('steal ', :request_id), 'steal', @now + 15 * 60000000 FROM DUAL WHERE :steal = 1;
SET @steals = :steal = 1 AND ROW_COUNT() = 1 AND NOT EXISTS (SELECT 1 FROM holdfast_requests WHERE request_id = :request_id)
    AND NOT EXISTS (SELECT 1 FROM holdfast_losses WHERE request_id = :request_id),
  @joins = :steal = 0 OR ROW_COUNT() = 1 OR EXISTS (SELECT 1 FROM holdfast_requests WHERE request_id = :request_id);

-- End the holders, and record why they lost the lock unless their lease had already ended.
INSERT IGNORE INTO holdfast_losses (request_id, reason, until_us)
SELECT request_id, 'stolen', expires_us FROM holdfast_requests FORCE INDEX (PRIMARY)
WHERE @steals = 1 AND name = :name AND token IS NOT NULL AND expires_us > @now;
UPDATE holdfast_requests FORCE INDEX (PRIMARY) SET expires_us = 0, kept_until_us = 0
WHERE @steals = 1 AND name = :name AND token IS NOT NULL;

-- Join at the end of the queue (steal: at the front). The unique request id finds a request that already exists.
-- A repeated command must not revive a request that was evicted or stolen in the meantime.
INSERT INTO holdfast_requests
  (name, position, request_id, token, shared, max_holders, expires_us, kept_until_us, min_hold_us, since_us, wakeup_lock, client)
SELECT :name, COALESCE(IF(:steal = 1, MIN(queue.position) - 1, MAX(queue.position) + 1), 0), :request_id, NULL, :shared,
  :max_holders, @now + :pending_ttl_us, -:marker, :min_hold_us, @now, :wakeup_lock, :client
FROM holdfast_requests AS queue FORCE INDEX (PRIMARY) WHERE queue.name = :name
HAVING @joins = 1 AND NOT EXISTS (SELECT 1 FROM holdfast_losses AS loss WHERE loss.request_id = :request_id)
ON DUPLICATE KEY UPDATE wakeup_lock = :wakeup_lock, expires_us = IF(holdfast_requests.expires_us <= 0, holdfast_requests.expires_us,
  GREATEST(holdfast_requests.expires_us, @now + IF(holdfast_requests.token IS NULL, :pending_ttl_us, :ttl_us))),
  kept_until_us = IF(holdfast_requests.kept_until_us < 0, -:marker, holdfast_requests.kept_until_us);

:grant

DELETE FROM holdfast_requests WHERE request_id = :request_id AND token IS NULL AND :waits = 0;

:state

COMMIT;

-- The exact tokens exclude a grant of a later transaction, which may not be durable yet.
SELECT 'granted' AS result, request_id, token FROM holdfast_requests FORCE INDEX (PRIMARY)
WHERE name = :name AND position >= @first AND position <= @last_held AND token = LAST_INSERT_ID() + 1 + position - @first
UNION ALL SELECT 'weighted-left', NULL, NULL FROM DUAL WHERE @weighted_left = 1
UNION ALL SELECT 'dropped', NULL, NULL FROM DUAL WHERE @dropped > 0;
