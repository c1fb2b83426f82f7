-- Reads the front of a queue for the waiter at `p_position`, without locking. The cost does not depend on the queue's length.
--
-- `answer`: the waiter's state as JSON, in which `recheckMs` is the time until the first lease or minimum hold ahead expires.
-- `is_overdue`: something has expired, so the queue must be advanced. `holder`: as JSON.
-- `same_after`: all waiters behind this position get the same result; null if that is not known.
CREATE OR REPLACE FUNCTION holdfast.look_ahead_v2(
  p_name bytea, p_position bigint, OUT answer text, OUT is_overdue boolean, OUT holder text, OUT same_after bigint
) LANGUAGE plpgsql AS $$
DECLARE
  now        timestamptz := clock_timestamp();
  queue      record;
  request    record;
  first_end  timestamptz;
  rows_read  integer := 0;
  saw_waiter boolean := false;
BEGIN
  SELECT queued, head, uses_summary, last_position, recount_at INTO queue FROM holdfast.name_row_v2(p_name);
  IF queue.queued IS NOT TRUE THEN
    -- The name's row was deleted manually. The waiter queues again.
    answer := '{"state":"gone","reason":"expired"}';
    is_overdue := false;
    RETURN;
  END IF;
  IF queue.uses_summary THEN
    queue.head := queue.last_position;
    first_end := queue.recount_at;
  END IF;

  FOR request IN
    SELECT position, token, greatest(lease_ends, min_hold_ends) AS ends, details FROM holdfast.requests
    WHERE name = p_name AND position >= queue.head AND position < p_position ORDER BY position LIMIT 10
  LOOP
    rows_read := rows_read + 1;
    IF rows_read = 10 THEN same_after := request.position; END IF;
    -- An expired request behind a live waiter blocks nothing, and stays until it reaches the front.
    IF request.ends > now OR NOT saw_waiter THEN first_end := least(first_end, request.ends); END IF;
    IF request.token IS NULL THEN
      saw_waiter := true;
    ELSIF holder IS NULL THEN
      holder := holdfast.holder_json_v2(request.details);
    END IF;
  END LOOP;

  is_overdue := holder IS NULL OR first_end <= now;
  holder := coalesce(holder, 'null');
  answer := format('{"state":"pending","recheckMs":%s,"holder":%s}',
    CASE WHEN is_overdue THEN 50 ELSE ceil(date_part('epoch', first_end - now) * 1000)::bigint END, holder);
END $$;
