-- Which of these requests are granted, for waiters without a wake-up lock. It never makes a grant, and one that it reads
-- may not be durable yet.
-- :request_ids
SELECT 'granted' AS result, request_id, token FROM holdfast_requests
WHERE request_id IN (:request_ids) AND token IS NOT NULL AND expires_us > :now;
