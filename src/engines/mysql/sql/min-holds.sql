-- When the first running minimum hold or grace period of each name ends, for waiters without a wake-up lock.
-- :names
-- Result: `min-hold`, up to two rows per name. A release stores the negated end as `expires_us`, and an eviction stores 0.
SELECT 'min-hold' AS result, name, -MAX(expires_us) AS end_us FROM holdfast_requests FORCE INDEX (by_expiry)
WHERE name IN (:names) AND expires_us < 0 GROUP BY name
UNION ALL
SELECT 'min-hold', name, MIN(kept_until_us) FROM holdfast_requests FORCE INDEX (by_expiry)
WHERE name IN (:names) AND expires_us = 0 GROUP BY name;
