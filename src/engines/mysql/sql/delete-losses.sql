-- Forgets losses that nobody will ask for any more.
-- :page
DELETE FROM holdfast_losses WHERE until_us < :now ORDER BY until_us LIMIT :page;
