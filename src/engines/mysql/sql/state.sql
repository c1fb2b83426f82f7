-- The state of requests in their queues. Part of request.sql and renew.sql. A pending one also learns in how many µs the earliest
-- lease or minimum hold of its queue ends, and which wake-up lock to wait for: an exclusive request waits for the one just ahead, a
-- shared one for the nearest exclusive one. It also learns the holder, unless an election's value makes its details long.
-- :names :request_ids :name (the only name, or null). Only a constant name lets the server skip running minimum holds in the index.
-- Reads @now. A waiter at the front is overdue: the previous holder stopped between handoff.sql and release.sql.
-- A droppable waiter whose wake-up lock is free cannot wake its successor, and is passed over. `follows_dead` says that such a
-- waiter is just ahead of a shared request, which may fit once it is dropped. MySQL rejects a null lock name.
--
-- Thousands of waiters may poll one queue, so nothing here reads the whole queue. The data that is common to
-- all its requests is read once; without its LIMIT, which no list of names reaches, MariaDB would read it for each of them. The one just
-- ahead is first looked up at the previous position, because a search may have to pass many rows. A shared request far from the front
-- does not search at all, and polls instead. LEFT narrows the type of `holder`, for which MariaDB would create a temporary table on disk.
SELECT 'request' AS result, mine.request_id, mine.token,
  IF(mine.token IS NOT NULL, NULL, IF(mine.position = queue.first_position, 0,
    LEAST(queue.first_end_us, COALESCE(ended.kept_until_us, queue.first_end_us), COALESCE(queue.first_kept_us, queue.first_end_us)) - @now)) AS recheck_us,
  IF(mine.token IS NOT NULL, NULL, IF(below.position IS NOT NULL AND NOT (below.token IS NULL AND below.kept_until_us < 0
      AND below.wakeup_lock IS NOT NULL AND IS_FREE_LOCK(below.wakeup_lock)), below.wakeup_lock,
    IF(mine.max_holders > 1 AND mine.position > queue.first_position + 100, NULL, (SELECT ahead.wakeup_lock
    FROM holdfast_requests AS ahead FORCE INDEX (PRIMARY)
    WHERE ahead.name = mine.name AND ahead.position < mine.position AND (mine.max_holders = 1 OR ahead.max_holders = 1)
      AND NOT (ahead.token IS NULL AND ahead.kept_until_us < 0 AND ahead.wakeup_lock IS NOT NULL AND IS_FREE_LOCK(ahead.wakeup_lock))
    ORDER BY ahead.position DESC LIMIT 1)))) AS wakeup_lock,
  mine.max_holders > 1 AND below.token IS NULL AND below.kept_until_us < 0
    AND below.wakeup_lock IS NOT NULL AND IS_FREE_LOCK(below.wakeup_lock) AS follows_dead,
  IF(mine.token IS NOT NULL, NULL, queue.holder) AS holder
FROM holdfast_requests AS mine FORCE INDEX (by_request_id)
LEFT JOIN holdfast_requests AS below FORCE INDEX (PRIMARY)
  ON below.name = mine.name AND below.position = mine.position - 1 AND (mine.max_holders = 1 OR below.max_holders = 1)
LEFT JOIN (
  SELECT names.name,
    (SELECT head.position FROM holdfast_requests AS head FORCE INDEX (PRIMARY)
      WHERE head.name = names.name ORDER BY head.position LIMIT 1) AS first_position,
    IF(:name IS NULL, (SELECT living.expires_us FROM holdfast_requests AS living FORCE INDEX (by_expiry)
      WHERE living.name = names.name AND living.expires_us > @now ORDER BY living.expires_us LIMIT 1),
      (SELECT MIN(living.expires_us) FROM holdfast_requests AS living FORCE INDEX (by_expiry)
      WHERE living.name = :name AND living.expires_us > @now)) AS first_end_us,
    -(SELECT MAX(kept.expires_us) FROM holdfast_requests AS kept FORCE INDEX (by_expiry)
      WHERE kept.name = :name AND kept.expires_us < -@now) AS first_kept_us,
    (SELECT IF(LENGTH(first.client) < 400, LEFT(first.client, 400), NULL) FROM holdfast_requests AS first FORCE INDEX (PRIMARY)
      WHERE first.name = names.name ORDER BY first.position LIMIT 1) AS holder
  FROM holdfast_names AS names WHERE names.name IN (:names) LIMIT 1000
) AS queue ON queue.name = mine.name
LEFT JOIN (
  SELECT name, MIN(kept_until_us) AS kept_until_us FROM holdfast_requests FORCE INDEX (by_expiry)
  WHERE name IN (:names) AND expires_us BETWEEN IF(:name IS NULL, -9223372036854775807, -@now) AND @now GROUP BY name
) AS ended ON ended.name = mine.name
WHERE mine.request_id IN (:request_ids) AND mine.expires_us > @now;
