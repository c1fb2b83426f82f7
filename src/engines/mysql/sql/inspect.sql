-- The unexpired requests of these names, in queue order. One statement, so that they come from one snapshot.
-- :names :max_rows (of requests in queues)
SELECT 'request' AS result, name, -1 AS position, token, shared, max_holders, client, since_us, expires_us <= :now AS is_released,
  IF(expires_us > :now, expires_us, kept_until_us) - :now AS left_us
FROM holdfast_names
WHERE name IN (:names) AND has_queue = 0 AND GREATEST(expires_us, kept_until_us) > :now
UNION ALL
(SELECT 'request', name, position, token, shared, max_holders, client, since_us, expires_us <= :now, IF(expires_us > :now, expires_us, kept_until_us) - :now
FROM holdfast_requests FORCE INDEX (PRIMARY)
WHERE name IN (:names) AND GREATEST(expires_us, kept_until_us) > :now ORDER BY name, position LIMIT :max_rows)
ORDER BY position;
