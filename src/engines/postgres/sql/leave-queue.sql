-- Removes a request from a queued name, whose row the caller has locked. Returns the wake-ups to send after the commit.
CREATE OR REPLACE FUNCTION holdfast.leave_queue_v2(p_name bytea, p_request_id text, p_keep_min_hold boolean)
  RETURNS text[] LANGUAGE plpgsql AS $$
DECLARE
  now        timestamptz := clock_timestamp();
  left_limit integer;
  kept_until timestamptz;
BEGIN
  DELETE FROM holdfast.requests WHERE request_id = p_request_id AND NOT (p_keep_min_hold AND min_hold_ends > now)
  RETURNING CASE WHEN token IS NOT NULL THEN max_holders END INTO left_limit;
  IF FOUND THEN
    RETURN holdfast.advance_queue_v2(p_name, p_left_limit => left_limit, p_waiter_left => left_limit IS NULL);
  END IF;
  UPDATE holdfast.requests SET request_id = NULL, lease_ends = now WHERE request_id = p_request_id
  RETURNING min_hold_ends INTO kept_until;
  RETURN holdfast.advance_queue_v2(p_name, p_kept_until => kept_until);
END $$;
