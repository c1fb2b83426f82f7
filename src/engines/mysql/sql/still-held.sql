-- Which of these holders still have their lock. Takes no row locks.
-- :names :request_ids
SELECT 'held' AS result, request_id FROM holdfast_names FORCE INDEX (PRIMARY)
WHERE name IN (:names) AND has_queue = 0 AND expires_us > :now
UNION ALL
SELECT 'held', request_id FROM holdfast_requests FORCE INDEX (by_request_id)
WHERE request_id IN (:request_ids) AND token IS NOT NULL AND expires_us > :now;
