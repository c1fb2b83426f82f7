-- Examines one page of names after `p_after` and deletes those unused for `p_remember_ms`. Locked rows are skipped.
-- If `p_after` is null, the page is chosen at random, so that short-lived clients together cover a large table.
--
-- `answer`: {"last": "the last name examined, in hexadecimal"}, or {"last": null} at the end of the table.
CREATE OR REPLACE PROCEDURE holdfast.sweep_v1(p_after bytea, p_remember_ms bigint, INOUT answer text) LANGUAGE plpgsql AS $$
DECLARE
  page_size CONSTANT integer := 1000;
  before    timestamptz := clock_timestamp() - p_remember_ms * interval '1 ms';
  page      bytea[];
  percent   real;
  queue     record;
BEGIN
  IF current_setting('transaction_isolation') <> 'read committed' THEN
    COMMIT; SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
  END IF;
  PERFORM holdfast.configure_v2(page_size);
  PERFORM set_config('synchronous_commit', 'off', true);
  page := ARRAY(SELECT name FROM holdfast.names WHERE name > coalesce(p_after, '') ORDER BY name LIMIT page_size);
  IF p_after IS NULL AND cardinality(page) = page_size THEN
    -- About 64 blocks.
    SELECT least(100, 100.0 * 64 * 8192 / pg_relation_size(tableoid)) INTO percent FROM holdfast.names LIMIT 1;
    page := ARRAY(SELECT name FROM holdfast.names TABLESAMPLE SYSTEM (coalesce(percent, 0)) ORDER BY random() LIMIT page_size);
  END IF;

  -- Queues whose clients have all exited.
  FOR queue IN
    SELECT name FROM holdfast.names AS entry WHERE name = ANY (page) AND queued AND lease_ends < before AND NOT EXISTS (
      SELECT FROM holdfast.requests AS request
      WHERE request.name = entry.name AND greatest(request.lease_ends, request.min_hold_ends) > before)
    FOR UPDATE SKIP LOCKED
  LOOP
    -- A request may have joined after the snapshot above.
    DELETE FROM holdfast.requests WHERE name = queue.name AND greatest(lease_ends, min_hold_ends) <= before;
    DELETE FROM holdfast.names WHERE name = queue.name AND NOT EXISTS (SELECT FROM holdfast.requests WHERE name = queue.name);
  END LOOP;

  DELETE FROM holdfast.names WHERE name = ANY (ARRAY(
    SELECT name FROM holdfast.names
    WHERE name = ANY (page) AND NOT queued AND greatest(lease_ends, min_hold_ends) < before FOR UPDATE SKIP LOCKED));

  IF p_after IS NULL OR cardinality(page) < page_size THEN
    DELETE FROM holdfast.losses WHERE request_id = ANY (ARRAY(
      SELECT request_id FROM holdfast.losses WHERE forget_at < before FOR UPDATE SKIP LOCKED));
    answer := '{"last":null}';
  ELSE
    answer := '{"last":"' || encode(page[page_size], 'hex') || '"}';
  END IF;
END $$;
