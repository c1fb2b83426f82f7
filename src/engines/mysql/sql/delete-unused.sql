-- Deletes names, if they are still unused.
-- :names :remember_us
DELETE unused FROM holdfast_names AS unused FORCE INDEX (PRIMARY)
WHERE name IN (:names) AND has_queue = 0 AND GREATEST(expires_us, kept_until_us, since_us) < :now - :remember_us;
