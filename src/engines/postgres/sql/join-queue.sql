-- Adds a request to a name that is not free. The caller has locked the name's row, whose address is `p_row`.
--
-- Returns the request's state as JSON, the wake-ups to send after the commit, and whether the commit must be durable.
CREATE OR REPLACE FUNCTION holdfast.join_queue_v2(
  p_row tid, p_name bytea, p_request_id text, p_shared boolean, p_max_holders integer, p_ttl interval, p_pending_ttl interval,
  p_min_hold interval, p_wait boolean, p_steal boolean, p_channel text, p_details bytea,
  OUT answer text, OUT wakeups text[], OUT flush boolean
) LANGUAGE plpgsql AS $$
DECLARE
  now          timestamptz := clock_timestamp();
  -- Positions follow the clock, so that new rows are not placed among dead ones.
  new_position bigint := date_part('epoch', now) * 1000000;
  -- Stored as the waiter's `min_hold_ends`; see advance_queue_v2.
  listened_at  timestamptz := CASE WHEN p_details LIKE '%"droppable":true}' AND holdfast.is_listening_v2(p_channel)
    THEN now ELSE '-infinity' END;
  entry        record;
  victim       record;
  request      record;
  ahead        record;
BEGIN
  wakeups := '{}';
  flush := true;
  SELECT * INTO STRICT entry FROM holdfast.names WHERE ctid = p_row;

  IF NOT entry.queued THEN
    -- A retry after a lost reply.
    IF entry.request_id = p_request_id AND entry.lease_ends > now THEN
      UPDATE holdfast.names SET lease_ends = greatest(lease_ends, now + p_ttl) WHERE ctid = p_row;
      answer := format('{"state":"held","token":"%s"}', entry.token);
      RETURN;
    END IF;
    -- Requests can be left over only if an earlier row of this name was deleted manually.
    IF entry.first_position IS NULL THEN DELETE FROM holdfast.requests WHERE name = p_name; END IF;
    INSERT INTO holdfast.requests
      (name, position, request_id, token, shared, max_holders, lease_ends, min_hold_ends, since, channel, details)
    VALUES (p_name, new_position, CASE WHEN entry.lease_ends > now THEN entry.request_id END, entry.token, entry.shared,
      entry.max_holders, entry.lease_ends, entry.min_hold_ends, entry.since, entry.channel, entry.details);
    UPDATE holdfast.names SET queued = true, token = NULL, request_id = NULL, channel = NULL, details = NULL,
      summary_token = last_token, first_position = new_position, holders = 1
    WHERE ctid = p_row;
  ELSE
    new_position := greatest(new_position, entry.first_position);
  END IF;

  IF p_steal THEN
    PERFORM FROM holdfast.requests WHERE request_id = p_request_id;
    p_steal := NOT FOUND;
  END IF;
  IF p_steal THEN
    SELECT coalesce(min(position) - 1, new_position) INTO new_position FROM holdfast.requests WHERE name = p_name;
    FOR victim IN
      DELETE FROM holdfast.requests WHERE name = p_name AND token IS NOT NULL RETURNING request_id, lease_ends, channel
    LOOP
      CONTINUE WHEN victim.request_id IS NULL;
      INSERT INTO holdfast.losses VALUES (victim.request_id, 'stolen', victim.lease_ends) ON CONFLICT (request_id) DO NOTHING;
      wakeups := wakeups || concat_ws(' ', coalesce(victim.channel, '-'), victim.request_id);
    END LOOP;
    UPDATE holdfast.names SET summary_token = NULL WHERE name = p_name;
  END IF;

  -- ON CONFLICT also fails while a restore has loaded the rows but not yet the constraints.
  INSERT INTO holdfast.requests
    (name, position, request_id, shared, max_holders, lease_ends, min_hold, min_hold_ends, since, channel, details)
  VALUES (p_name,
    coalesce((SELECT position + 1 FROM holdfast.requests WHERE name = p_name AND position >= new_position AND NOT p_steal
      ORDER BY position DESC LIMIT 1), new_position),
    p_request_id, p_shared, p_max_holders, clock_timestamp() + p_pending_ttl, p_min_hold, listened_at, now, p_channel, p_details)
  ON CONFLICT (request_id) DO NOTHING RETURNING position INTO new_position;
  -- If a crash loses a waiter that has just joined, its next keep-alive notices. A longer lease, however, must be durable.
  flush := NOT FOUND;

  -- The common case: a new exclusive waiter behind a live holder changes nothing else.
  IF NOT flush AND p_max_holders = 1 AND substr(p_details, 3, 6) <> 'weight' AND p_wait AND NOT p_steal THEN
    ahead := holdfast.look_ahead_v2(p_name, new_position);
    answer := ahead.answer;
    IF NOT ahead.is_overdue THEN RETURN; END IF;
  END IF;

  wakeups := wakeups || holdfast.advance_queue_v2(p_name);
  SELECT position, token INTO request FROM holdfast.requests WHERE request_id = p_request_id;
  IF flush OR (request.token IS NOT NULL AND p_ttl > p_pending_ttl) THEN
    UPDATE holdfast.requests
    SET lease_ends = greatest(lease_ends, clock_timestamp() + CASE WHEN token IS NULL THEN p_pending_ttl ELSE p_ttl END)
    WHERE request_id = p_request_id;
  END IF;
  flush := flush OR wakeups <> '{}';

  IF request.position IS NULL THEN
    answer := '{"state":"gone","reason":"expired"}';
  ELSIF request.token IS NOT NULL THEN
    answer := format('{"state":"held","token":"%s"}', request.token);
    wakeups := array_remove(wakeups, concat_ws(' ', coalesce(p_channel, '-'), p_request_id, request.token));
  ELSIF p_wait THEN
    answer := (holdfast.look_ahead_v2(p_name, request.position)).answer;
  ELSE
    DELETE FROM holdfast.requests WHERE request_id = p_request_id;
    answer := format('{"state":"busy","holder":%s}', (holdfast.look_ahead_v2(p_name, request.position)).holder);
  END IF;
END $$;
