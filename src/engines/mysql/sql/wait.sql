-- Waits until a wake-up lock is free (its session released it or has ended), or for :seconds. Then reads which of its waiters
-- were granted. It never makes a grant, and one that it reads may not be durable yet.
-- :name :wakeup_lock :seconds (an integer, because MySQL rounds) :request_ids
-- Results: `wait`, with `woken` = 1 if the lock was free; `granted`.

-- This session only waits, which does not belong in the slow query log.
SET long_query_time = 3600;

SELECT 'wait' AS result, GET_LOCK(:wakeup_lock, :seconds) AS woken;

-- Other sessions may be waiting for the same lock.
DO RELEASE_LOCK(:wakeup_lock);

SET @writable = :writable;

-- The releasing transaction commits a moment later, so wait for its lock on the name.
SELECT 'commit' AS result FROM holdfast_names WHERE name = :name LOCK IN SHARE MODE;

SELECT 'granted' AS result, request_id, token FROM holdfast_requests
WHERE request_id IN (:request_ids) AND token IS NOT NULL AND expires_us > :now;
