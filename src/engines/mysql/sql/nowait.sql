-- Precedes renew.sql in its transaction, which then fails immediately instead of waiting for a locked row.
-- :names :request_ids
SELECT COUNT(*) FROM holdfast_names FORCE INDEX (PRIMARY) WHERE name IN (:names) FOR UPDATE NOWAIT;
SELECT COUNT(token) FROM holdfast_requests FORCE INDEX (by_request_id) WHERE request_id IN (:request_ids) FOR UPDATE NOWAIT;
