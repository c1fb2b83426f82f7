-- Releases an exclusive holder without a minimum hold and grants the next request, if that one is exclusive, unexpired and connected.
-- It takes fewer statements than release.sql.
-- :name :request_id :wakeup_lock
-- Result: `next`, the first remaining request, with its token if this transaction granted it. Otherwise release.sql must follow.
START TRANSACTION;

-- Lock the name, and thereby its queue, until the commit. LAST_INSERT_ID() keeps the new token.
UPDATE holdfast_names SET last_token = LAST_INSERT_ID(GREATEST(last_token + 1, :now)) WHERE name = :name;

DELETE FROM holdfast_requests WHERE request_id = :request_id;

-- Columns are assigned from left to right: `token = LAST_INSERT_ID()` says that the request was granted.
UPDATE holdfast_requests SET
  token         = IF(token IS NULL AND max_holders = 1 AND expires_us > :now AND NOT :disconnected, LAST_INSERT_ID(), token),
  since_us      = IF(token = LAST_INSERT_ID(), :now, since_us),
  kept_until_us = IF(token = LAST_INSERT_ID(), IF(min_hold_us > 0, :now + min_hold_us, 0), kept_until_us)
WHERE name = :name ORDER BY position LIMIT 1;

-- Wake the waiter, unless release.sql has yet to grant it. wait.sql then waits for the commit.
SELECT IF((SELECT token IS NULL FROM holdfast_requests FORCE INDEX (PRIMARY) WHERE name = :name ORDER BY position LIMIT 1),
  0, RELEASE_LOCK(:wakeup_lock))
INTO @released;

UPDATE holdfast_names SET has_queue = 0, since_us = :now
WHERE name = :name AND NOT EXISTS (SELECT 1 FROM holdfast_requests WHERE holdfast_requests.name = :name);

COMMIT;

SELECT 'next' AS result, request_id, IF(token = LAST_INSERT_ID(), token, NULL) AS token
FROM holdfast_requests FORCE INDEX (PRIMARY) WHERE name = :name ORDER BY position LIMIT 1;
