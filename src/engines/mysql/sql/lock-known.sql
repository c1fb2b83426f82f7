-- Like lock.sql, for a name whose row exists. It omits the attempt to insert one, which costs more than the update.
-- :name :request_id :shared :max_holders :ttl_us :min_hold_us :wakeup_lock :client
-- Affected rows: 1 when the name was locked; the insert id is then the token.
--
-- Columns are assigned from left to right: the second `last_token` is the new one.
UPDATE holdfast_names SET
  last_token    = LAST_INSERT_ID(GREATEST(last_token + 1, :now)),
  token         = last_token,
  request_id    = :request_id,
  shared        = :shared,
  max_holders   = :max_holders,
  expires_us    = :now + :ttl_us,
  kept_until_us = IF(:min_hold_us > 0, :now + :min_hold_us, 0),
  since_us      = :now,
  wakeup_lock   = :wakeup_lock,
  client        = :client
WHERE :writable AND name = :name AND has_queue = 0 AND expires_us <= :now AND kept_until_us <= :now
  AND NOT EXISTS (SELECT 1 FROM holdfast_losses AS loss WHERE loss.request_id = :request_id);
