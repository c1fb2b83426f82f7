-- Follows handoff.sql or release.sql in its transaction, and renews a waiter of the same client if it now holds the lock.
-- :request_id :ttl_us
-- Result: `renewed`, one row if it does.
SET @now = :now;

UPDATE holdfast_requests FORCE INDEX (by_request_id) SET expires_us = GREATEST(expires_us, @now + :ttl_us)
WHERE request_id = :request_id AND token IS NOT NULL AND expires_us > @now;

SELECT 'renewed' AS result FROM holdfast_requests FORCE INDEX (by_request_id)
WHERE request_id = :request_id AND token IS NOT NULL AND expires_us > @now;
