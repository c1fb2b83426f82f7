-- Transfers a hold that only its minimum hold keeps to another request, with a new token.
-- :name :token :request_id :ttl_us :min_hold_us :wakeup_lock :client
-- Result: `holder`, the request with its token; none: there is no such hold.
START TRANSACTION;

-- Lock the name, and thereby its queue, until the commit. LAST_INSERT_ID() keeps the new token.
UPDATE holdfast_names SET last_token = LAST_INSERT_ID(GREATEST(last_token + 1, :now)) WHERE name = :name;

-- The time is read after the wait for that lock.
SET @now = :now;

-- The hold is stored in the name's row or in the queue.
UPDATE holdfast_names SET request_id = :request_id, expires_us = @now + :ttl_us, since_us = @now, wakeup_lock = :wakeup_lock,
  client = :client, kept_until_us = IF(:min_hold_us > 0, @now + :min_hold_us, 0), token = LAST_INSERT_ID()
WHERE name = :name AND has_queue = 0 AND token = :token AND expires_us <= @now AND kept_until_us > @now;

UPDATE holdfast_requests FORCE INDEX (PRIMARY) SET request_id = :request_id, expires_us = @now + :ttl_us, since_us = @now,
  wakeup_lock = :wakeup_lock, client = :client, kept_until_us = IF(:min_hold_us > 0, @now + :min_hold_us, 0), token = LAST_INSERT_ID()
WHERE name = :name AND token = :token AND expires_us <= @now AND kept_until_us > @now;

-- Repeated after a lost reply, the command renews: the new holder counts its lease from the last copy that it has sent.
UPDATE holdfast_names SET expires_us = GREATEST(expires_us, @now + :ttl_us)
WHERE name = :name AND has_queue = 0 AND request_id = :request_id AND expires_us > @now;

UPDATE holdfast_requests FORCE INDEX (by_request_id) SET expires_us = GREATEST(expires_us, @now + :ttl_us)
WHERE request_id = :request_id AND expires_us > @now;

SELECT 'holder' AS result, token, 0 AS queued FROM holdfast_names
WHERE name = :name AND has_queue = 0 AND request_id = :request_id AND expires_us > @now
UNION ALL
SELECT 'holder', token, 1 FROM holdfast_requests WHERE request_id = :request_id AND expires_us > @now;

COMMIT;
