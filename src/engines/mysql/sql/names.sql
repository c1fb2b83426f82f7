-- A page of the names that have holders or waiters, in byte order.
-- :from :until :page
SELECT 'name' AS result, name FROM holdfast_names
WHERE name >= :from AND name < :until AND IF(has_queue = 0, GREATEST(expires_us, kept_until_us) > :now, EXISTS (
  SELECT 1 FROM holdfast_requests FORCE INDEX (PRIMARY)
  WHERE holdfast_requests.name = holdfast_names.name
    AND GREATEST(holdfast_requests.expires_us, holdfast_requests.kept_until_us) > :now))
ORDER BY name LIMIT :page;
