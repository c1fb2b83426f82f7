-- Format 2: a summary of each queue, so that an operation reads neither all holders nor the dead rows of earlier requests.
--
-- The summary is valid while `summary_token` equals `last_token`. The procedures of format 1 do not maintain it, but each of their
-- grants invalidates it, and their other changes only make it overestimate the holders. Both can therefore run concurrently.
DO $$
DECLARE
  names_table oid := (SELECT typrelid FROM pg_type WHERE oid = pg_typeof(NULL::holdfast.names));
BEGIN
  IF substring(obj_description(names_table, 'pg_class') FROM '^holdfast format ([0-9]+)')::numeric > 2 THEN
    RAISE 'a newer release of Holdfast has already upgraded these tables';
  END IF;
  -- ADD COLUMN IF NOT EXISTS would lock the table even if there is nothing to add.
  IF NOT EXISTS (SELECT FROM pg_attribute WHERE attrelid = names_table AND attname = 'summary_token') THEN
    ALTER TABLE holdfast.names
      ADD summary_token    bigint,
      ADD first_position   bigint,       -- no request has a lower position; null: this row has had no summary
      ADD last_position    bigint,       -- no holder has a higher position
      ADD holders          integer,
      ADD lowest_limit     integer,      -- the lowest `max_holders` among the holders
      ADD holders_at_limit integer,      -- the number of holders with that limit
      ADD recount_at       timestamptz;  -- no holder expires earlier
  END IF;
END $$;
