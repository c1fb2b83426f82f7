-- Why these requests were lost, unless their leases simply expired.
-- :request_ids
SELECT 'loss' AS result, request_id, reason FROM holdfast_losses WHERE request_id IN (:request_ids);
