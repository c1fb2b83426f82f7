-- Renews the requests that still exist, held or pending. A lease always grows, because a commit that changes no row would wait
-- neither for the disk nor for a semi-synchronous replica, and so could not confirm a grant.
-- :names :name (see state.sql) :request_ids :ttl_us (for held ones) :pending_ttl_us :marker (replaces that of a waiter)
-- Results: `holder`, those that hold their lock in the name's row; `request`, the state of the others. A request that is
-- in neither has lost its lock or its place in the queue.
START TRANSACTION;

-- Lock the names until the commit, in their order, and renew the holders that are stored in their rows.
UPDATE holdfast_names FORCE INDEX (PRIMARY)
SET expires_us = IF(has_queue = 0 AND request_id IN (:request_ids) AND expires_us > :now, GREATEST(expires_us + 1, :now + :ttl_us), expires_us)
WHERE name IN (:names);

-- The time is read after the wait for these locks.
SET @now = :now;

UPDATE holdfast_requests FORCE INDEX (by_request_id)
SET expires_us = GREATEST(expires_us + 1, @now + IF(token IS NULL, :pending_ttl_us, :ttl_us)),
  kept_until_us = IF(kept_until_us < 0, -:marker, kept_until_us)
WHERE request_id IN (:request_ids) AND expires_us > @now;

SELECT 'holder' AS result, request_id, token FROM holdfast_names FORCE INDEX (PRIMARY)
WHERE name IN (:names) AND has_queue = 0 AND request_id IN (:request_ids) AND expires_us > @now;

:state

COMMIT;
