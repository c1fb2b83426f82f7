-- A request leaves the queue of a name, held or pending. Grants whoever may hold the name now, and wakes the next waiter.
-- Without a request (:request_id is empty) it only looks after the queue.
-- :name :request_id :keep (1: a minimum hold goes on) :wakeup_lock :ttl_us (0)
-- Result: `granted`, whom this transaction granted.
START TRANSACTION;

-- Lock the name until the commit: nobody else changes its queue. LAST_INSERT_ID() keeps the number below the new tokens.
-- Discard a checkpoint that another transaction has made obsolete.
UPDATE holdfast_names SET token = IF(has_queue = 1 AND token <> last_token, NULL, token),
  last_token = LAST_INSERT_ID(GREATEST(last_token + 1, :now)) WHERE name = :name;

-- The time is read behind the wait for that lock.
SET @now = :now;

-- Wake the waiter behind this request already: it wakes up while we go on, and wait.sql waits for the commit.
DO RELEASE_LOCK(:wakeup_lock);

-- The request leaves: its lease is over. A row without a minimum hold is removed by the next step.
-- The negated end of a minimum hold lets the index by_expiry tell running holds from ended ones.
UPDATE holdfast_requests SET expires_us = IF(:keep = 1, -kept_until_us, 0), kept_until_us = IF(:keep = 1, kept_until_us, 0), wakeup_lock = NULL
WHERE request_id = :request_id AND name = :name;

:grant

COMMIT;

SELECT 'granted' AS result, request_id, token FROM holdfast_requests FORCE INDEX (PRIMARY)
WHERE name = :name AND position >= @first AND position <= @last_held AND token > LAST_INSERT_ID();
