-- Finds the names in one page that can be deleted. Takes no row locks.
-- :after :page :remember_us
-- Results: `page`, its last name and its size; `unused`, names that have been unused for long enough; `expired`, names
-- whose requests have all expired; `loss`, a row if there are losses to delete.
SELECT 'page' AS result, MAX(page.name) AS last, COUNT(*) AS names
FROM (SELECT name FROM holdfast_names WHERE name > :after ORDER BY name LIMIT :page) AS page;

SELECT 'unused' AS result, page.name
FROM (
  SELECT name, has_queue, GREATEST(expires_us, kept_until_us, since_us) AS used_us
  FROM holdfast_names WHERE name > :after ORDER BY name LIMIT :page
) AS page
WHERE page.has_queue = 0 AND page.used_us < :now - :remember_us;

SELECT 'expired' AS result, queue.name
FROM (
  SELECT page.name, COALESCE((SELECT MAX(GREATEST(request.expires_us, request.kept_until_us))
    FROM holdfast_requests AS request FORCE INDEX (PRIMARY) WHERE request.name = page.name), 0) AS end_us
  FROM (SELECT name, has_queue FROM holdfast_names WHERE name > :after ORDER BY name LIMIT :page) AS page
  WHERE page.has_queue = 1 AND NOT EXISTS (SELECT 1 FROM holdfast_requests AS living FORCE INDEX (by_expiry)
    WHERE living.name = page.name AND living.expires_us > :now)
) AS queue
WHERE queue.end_us < :now;

SELECT 'loss' AS result FROM holdfast_losses WHERE until_us < :now LIMIT 1;
