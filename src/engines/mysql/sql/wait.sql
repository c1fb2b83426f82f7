-- Sleeps until a wake-up lock is free (its session released it, or has ended) or the time is over. Then reads which of the
-- requests that wait for it are granted. It learns of grants, it never makes one.
-- :name :wakeup_lock :seconds (whole ones: MySQL rounds) :request_ids
-- Results: `wait`, with `woken` = 1 when the lock was free; `granted`.
SELECT 'wait' AS result, GET_LOCK(:wakeup_lock, :seconds) AS woken;

-- At once for others who wait for it.
DO RELEASE_LOCK(:wakeup_lock);

SET @writable = :writable;

-- The transaction that woke us commits a moment later: wait for its lock on the name.
SELECT 'commit' AS result FROM holdfast_names WHERE name = :name LOCK IN SHARE MODE;

SELECT 'granted' AS result, request_id, token FROM holdfast_requests
WHERE request_id IN (:request_ids) AND token IS NOT NULL AND expires_us > :now;
