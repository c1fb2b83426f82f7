-- Locks a name without holders or waiters in one statement and one commit. Creates the name's row if necessary.
-- :name :request_id :shared :max_holders :ttl_us :min_hold_us :wakeup_lock :client
-- Insert id: the token; 1: not locked, and the holder admits no second request; 0: not locked, see request.sql.
--
-- The clock is read when the statement starts, which may be before it has the row. That is safe: the client has begun to
-- count its own lease before that, and an early clock never treats a running lease as expired.
-- A late copy of a request that was evicted or stolen locks nothing.
-- Columns are assigned from left to right: from the second one on, `token > last_token` says that this request locked it.
INSERT INTO holdfast_names
  (name, last_token, token, request_id, shared, max_holders, expires_us, kept_until_us, since_us, wakeup_lock, client)
VALUES (:name, LAST_INSERT_ID(:now), :now, :request_id, :shared * :writable, :max_holders, :now + :ttl_us,
  IF(:min_hold_us > 0, :now + :min_hold_us, 0), :now, :wakeup_lock, :client)
ON DUPLICATE KEY UPDATE
  token         = IF(has_queue = 0 AND expires_us <= :now AND kept_until_us <= :now
                     AND NOT EXISTS (SELECT 1 FROM holdfast_losses AS loss WHERE loss.request_id = :request_id),
                     GREATEST(last_token + 1, :now), token),
  request_id    = IF(token > last_token, :request_id, request_id),
  shared        = IF(token > last_token, :shared, shared),
  max_holders   = IF(token > last_token, :max_holders, max_holders),
  expires_us    = IF(token > last_token, :now + :ttl_us, expires_us),
  kept_until_us = IF(token > last_token, IF(:min_hold_us > 0, :now + :min_hold_us, 0), kept_until_us),
  since_us      = IF(token > last_token, :now, since_us),
  wakeup_lock   = IF(token > last_token, :wakeup_lock, wakeup_lock),
  client        = IF(token > last_token, :client, client),
  last_token    = IF(token > last_token, LAST_INSERT_ID(token),
                     last_token + 0 * LAST_INSERT_ID(IF(has_queue = 0 AND LEAST(max_holders, :max_holders) = 1, 1, 0)));
