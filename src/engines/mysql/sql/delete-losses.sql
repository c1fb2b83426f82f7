-- Deletes the losses whose leases would have expired.
-- :page
DELETE FROM holdfast_losses WHERE until_us < :now ORDER BY until_us LIMIT :page;
