-- Extends leases and returns the state of each request, in order.
--
-- `answer`: {"answers": [{"state": "held", "token": "..."} | {"state": "pending", "recheckMs": ...} | {"state": "busy"}
--                        | {"state": "gone", "reason": "..."}, ...],
--            "granted": [["request id", "token"], ...]}  (wake-ups for the calling client, which follow the answers)
--
-- A locked row is skipped and reported as "busy", so a renewal cannot deadlock and one row cannot delay the others.
CREATE OR REPLACE PROCEDURE holdfast.renew_v2(
  p_names bytea[], p_request_ids text[], p_ttl_ms bigint[], p_pending_ttl_ms bigint[], p_channel text, INOUT answer text
) LANGUAGE plpgsql AS $$
DECLARE
  ms           CONSTANT interval := '1 ms';
  its_row      tid;
  its_token    bigint;
  its_position bigint;
  ahead        record;
  ahead_name   bytea;
  same_after   bigint;
  answers      text[] := '{}';
  overdue      bytea[] := '{}';
  overdue_name bytea;
  wakeups      text[] := '{}';
BEGIN
  IF current_setting('transaction_isolation') <> 'read committed' THEN
    COMMIT; SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
  END IF;
  PERFORM holdfast.configure_v2(1);

  FOR i IN 1 .. cardinality(p_names) LOOP
    SELECT ctid INTO its_row FROM holdfast.requests WHERE request_id = p_request_ids[i] FOR NO KEY UPDATE SKIP LOCKED;
    IF FOUND THEN
      UPDATE holdfast.requests SET lease_ends = greatest(lease_ends,
        clock_timestamp() + CASE WHEN token IS NULL THEN p_pending_ttl_ms[i] ELSE p_ttl_ms[i] END * ms),
        -- For a waiter, this records that its client was listening; see advance_queue_v2.
        min_hold_ends = CASE WHEN token IS NOT NULL THEN min_hold_ends
          WHEN details LIKE '%"droppable":true}' AND holdfast.is_listening_v2(channel) THEN clock_timestamp() ELSE '-infinity' END
      WHERE ctid = its_row AND lease_ends > clock_timestamp()
      RETURNING position, token INTO its_position, its_token;
    ELSE
      SELECT ctid INTO its_row FROM holdfast.names
      WHERE ctid = (SELECT row_id FROM holdfast.name_row_v2(p_names[i])) AND request_id = p_request_ids[i] AND NOT queued
      FOR NO KEY UPDATE SKIP LOCKED;
      UPDATE holdfast.names SET lease_ends = greatest(lease_ends, clock_timestamp() + p_ttl_ms[i] * ms)
      WHERE ctid = its_row AND lease_ends > clock_timestamp()
      RETURNING token INTO its_token;
    END IF;

    IF NOT FOUND THEN
      -- One statement, and so one snapshot: the request may be moving from one table to the other.
      answers[i] := CASE
        WHEN EXISTS (SELECT FROM holdfast.requests WHERE request_id = p_request_ids[i] AND lease_ends > clock_timestamp())
          OR EXISTS (SELECT FROM holdfast.name_row_v2(p_names[i]) WHERE request_id = p_request_ids[i] AND lease_ends > clock_timestamp())
        THEN '{"state":"busy","holder":null}'
        ELSE format('{"state":"gone","reason":"%s"}',
          coalesce((SELECT reason FROM holdfast.losses WHERE request_id = p_request_ids[i]), 'expired')) END;
    ELSIF its_token IS NOT NULL THEN
      answers[i] := format('{"state":"held","token":"%s"}', its_token);
    ELSIF p_names[i] = ahead_name AND its_position > same_after THEN
      answers[i] := ahead.answer;
    ELSE
      ahead := holdfast.look_ahead_v2(p_names[i], its_position);
      ahead_name := p_names[i];
      same_after := ahead.same_after;
      answers[i] := ahead.answer;
      IF ahead.is_overdue AND p_names[i] <> ALL (overdue) THEN overdue := overdue || p_names[i]; END IF;
    END IF;
  END LOOP;

  IF overdue <> '{}' THEN
    -- Advancing a queue may wait for another renewal, so this one releases its rows first.
    COMMIT; SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
    PERFORM holdfast.configure_v2(cardinality(overdue));
    FOREACH overdue_name IN ARRAY overdue LOOP
      BEGIN
        PERFORM FROM holdfast.names WHERE ctid = (SELECT row_id FROM holdfast.name_row_v2(overdue_name)) AND queued
        FOR NO KEY UPDATE SKIP LOCKED;
        IF FOUND THEN wakeups := wakeups || holdfast.advance_queue_v2(overdue_name); END IF;
      EXCEPTION WHEN lock_not_available THEN
        NULL; -- The waiter checks again.
      END;
    END LOOP;
    COMMIT;
  END IF;
  answer := '{"answers":[' || array_to_string(answers, ',') || '],"granted":' || holdfast.wake_v2(wakeups, p_channel) || '}';
  -- The server sends the answer before it commits. If that filled the socket, a paused client would keep the rows locked.
  IF length(answer) > 16384 THEN COMMIT; END IF;
END $$;
