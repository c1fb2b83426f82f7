-- Every statement of the engine, prepared once for each connection. `-- name:` begins one; arguments are in the order
-- of the question marks.

-- name: begin
BEGIN IMMEDIATE

-- name: commit
COMMIT

-- name: rollback
ROLLBACK

-- name: format
PRAGMA user_version

-- name: next-token
-- Arguments: the wall clock in µs. Returns: the token.
UPDATE counter SET token = max(token + 1, ?) WHERE only_row = 1 RETURNING token

-- name: new-counter
-- For a file whose counter row was deleted. Arguments: the wall clock in µs. Returns: the token.
INSERT INTO counter VALUES (1, ?, NULL) RETURNING token

-- name: requests-after
-- The queue of a name in order. Arguments: name, the position after which to begin, how many rows.
-- SQLite recompiles a statement whenever a bare LIMIT parameter is bound, so the limit is an expression.
SELECT request.position, request.request_id AS requestId, request.connection, request.mode,
       request.max_holders AS "limit", request.token, request.ends_ms AS endsMs, request.ttl_ms AS ttlMs,
       request.min_hold_ms AS minHoldMs, request.hold_ends_ms AS holdEndsMs, request.since_wall_ms AS sinceWallMs,
       request.renewals, request.client_id AS clientId, request.host, request.pid, connection.boot,
       connection.crashed > connection.holders_live_on AS crashed,
       CASE WHEN request.mode = 'shared' THEN request.value END AS value
  FROM request LEFT JOIN connection ON connection.id = request.connection
 WHERE request.name = ? AND request.position > ?
 ORDER BY request.position
 LIMIT ? + 0

-- name: requests-ahead
-- The predecessors of a position, nearest first, except those that have expired or crashed.
-- Arguments: name, position, now, the caller's boot id (leases of other boots are not comparable), maximum rows.
SELECT request.connection, request.mode, request.max_holders AS "limit", request.ttl_ms AS ttlMs,
       max(request.ends_ms, request.hold_ends_ms) AS endsMs, connection.boot,
       iif(request.mode = 'shared', request.value, NULL) AS value
  FROM request LEFT JOIN connection ON connection.id = request.connection
 WHERE request.name = ? AND request.position < ?
   AND (max(request.ends_ms, request.hold_ends_ms) > ? OR connection.boot IS NOT ?)
   AND (connection.crashed > connection.holders_live_on) IS NOT 1
 ORDER BY request.position DESC
 LIMIT ? + 0

-- name: last-position
-- Arguments: name.
SELECT position, token FROM request WHERE name = ? ORDER BY position DESC LIMIT 1

-- name: lowest-limit
-- Among holders and waiters. The condition matches the index request_limit. Arguments: name.
SELECT min(max_holders) AS "limit" FROM request INDEXED BY request_limit
 WHERE name = ? AND mode = 'shared' AND max_holders < 9007199254740991

-- name: last-weighted
-- The condition matches the index request_weighted. Arguments: name.
SELECT position FROM request INDEXED BY request_weighted
 WHERE name = ? AND mode = 'shared' AND value > 'holdfast:weight:' AND value < 'holdfast:weight;'
 ORDER BY position DESC LIMIT 1

-- name: shared-requests
-- Arguments: name, last position.
SELECT position, mode, max_holders AS "limit", value FROM request
 WHERE name = ? AND position <= ? AND mode = 'shared' ORDER BY position

-- name: set-limit
-- Arguments: limit, name, position.
UPDATE request SET max_holders = ? WHERE name = ? AND position = ?

-- name: count-rows
-- Arguments: name, after position, last position.
SELECT count(*) AS count FROM request WHERE name = ? AND position > ? AND position <= ?

-- name: count-holders
-- `live` counts those whose lease is certainly valid. Arguments: boot, now, now, name, after position, last position.
SELECT count(*) AS count, min(max_holders) AS "limit", min(ends_ms) AS endsMs,
       count(*) FILTER (WHERE boot = ? AND crashed = 0 AND ends_ms > ? AND ends_ms - ttl_ms <= ?) AS live
  FROM request LEFT JOIN connection ON connection.id = request.connection
 WHERE name = ? AND position > ? AND position <= ?

-- name: front-connections
-- The connections of the first requests, unless they are known to have crashed. Arguments: name.
SELECT id FROM connection
 WHERE crashed = 0 AND id IN (SELECT connection FROM request WHERE name = ? ORDER BY position LIMIT 32)

-- name: position-of
-- Arguments: name, request id.
SELECT position FROM request WHERE name = ? AND request_id = ?

-- name: position-of-token
-- Arguments: name, token.
SELECT position FROM request WHERE name = ? AND token = ? LIMIT 1

-- name: insert-request
INSERT INTO request (name, position, request_id, connection, mode, max_holders, token, ends_ms, ttl_ms, min_hold_ms,
                     hold_ends_ms, since_wall_ms, renewals, client_id, host, pid, value)
VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, 0, ?, ?, ?, ?)

-- name: grant
-- Arguments: token, end of the minimum hold, wall clock, name, position.
UPDATE request SET token = ?, hold_ends_ms = ?, since_wall_ms = ? WHERE name = ? AND position = ?

-- name: renew
-- Never shortens a lease, never revives one.
-- Arguments: now, TTL while pending, TTL while held, now, both TTLs again, name, position, request id, now.
UPDATE request
   SET ends_ms = max(ends_ms, ? + iif(token IS NULL, ?, ?)),
       ttl_ms = max(ends_ms - ?, iif(token IS NULL, ?, ?)),
       renewals = renewals + 1
 WHERE name = ? AND position = ? AND request_id = ? AND ends_ms > ?
RETURNING token, mode, max_holders AS "limit", iif(mode = 'shared', value, NULL) AS value

-- name: own-request
-- Arguments: name, position, request id.
SELECT token, ends_ms AS endsMs, hold_ends_ms AS holdEndsMs
  FROM request WHERE name = ? AND position = ? AND request_id = ?

-- name: delete-request
-- Arguments: name, position.
DELETE FROM request WHERE name = ? AND position = ?

-- name: delete-own-requests
-- Keeps the rows with an unexpired minimum hold. Arguments: connection, now.
DELETE FROM request WHERE connection = ? AND hold_ends_ms <= ?

-- name: keep-minimum-hold
-- The request is released, the name stays held until its minimum hold ends. Arguments: name, position.
UPDATE request SET request_id = '', ends_ms = hold_ends_ms, ttl_ms = 0 WHERE name = ? AND position = ?

-- name: keep-for-grace
-- The holder was evicted. The name stays held while it stops, as by a minimum hold.
-- The row moves to the evicting connection, on whose clock the new times are.
-- Arguments: connection, end of the grace period, end of the hold, length of the hold since the grant, name, position.
UPDATE request
   SET request_id = '', connection = ?, ends_ms = ?, hold_ends_ms = ?, min_hold_ms = ?, ttl_ms = 0
 WHERE name = ? AND position = ?

-- name: published-values
-- Arguments: name, last position.
SELECT position, CAST(value AS BLOB) AS value FROM request WHERE name = ? AND position <= ? AND value IS NOT NULL

-- name: next-behind
-- Arguments: name, position.
SELECT position, request_id AS requestId, connection, token
  FROM request WHERE name = ? AND position > ? ORDER BY position LIMIT 1

-- name: names
-- Arguments: the last name seen, a lower and an upper bound.
SELECT DISTINCT name FROM request WHERE name > ? AND name >= ? AND name < ? ORDER BY name LIMIT 256

-- name: add-ended-request
-- Arguments: request id, reason, until.
INSERT INTO ended_request VALUES (?, ?, ?) ON CONFLICT (request_id) DO UPDATE SET reason = excluded.reason

-- name: ended-reason
-- Arguments: request id.
SELECT reason FROM ended_request WHERE request_id = ?

-- name: ended-requests
SELECT request_id AS requestId FROM ended_request

-- name: prune-ended-requests
-- Arguments: wall clock.
DELETE FROM ended_request WHERE until_wall_ms <= ?

-- name: foreign-request
-- Arguments: name, position, boot.
SELECT seen_ms AS seenMs, request_id AS requestId, renewals, token
  FROM foreign_request WHERE name = ? AND position = ? AND boot = ?

-- name: watch-foreign-request
-- Arguments: name, position, boot, now, request id, renewals, token.
INSERT INTO foreign_request VALUES (?, ?, ?, ?, ?, ?, ?)
ON CONFLICT (name, position, boot)
DO UPDATE SET seen_ms = excluded.seen_ms, request_id = excluded.request_id, renewals = excluded.renewals,
              token = excluded.token

-- name: prune-foreign-requests
DELETE FROM foreign_request
 WHERE NOT EXISTS (SELECT 1 FROM request
                    WHERE request.name = foreign_request.name AND request.position = foreign_request.position)

-- name: register-connection
-- Replaces the row that a closed connection keeps for its minimum hold.
INSERT OR REPLACE INTO connection
       (id, boot, presence, presence_inode, socket, guard_pid, guard_started, pid_space, holders_live_on,
        opened_wall_ms)
VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?)

-- name: connection
-- Arguments: id.
SELECT id, boot, presence, presence_inode AS presenceInode, socket, guard_pid AS guardPid,
       guard_started AS guardStarted, pid_space AS pidSpace, crashed, opened_wall_ms AS openedWallMs
  FROM connection WHERE id = ?

-- name: mark-crashed
-- Arguments: id.
UPDATE connection SET crashed = 1 WHERE id = ?

-- name: close-connection
-- Its remaining locks expire with their leases. Arguments: id.
UPDATE connection SET presence = NULL, presence_inode = NULL, socket = NULL WHERE id = ?

-- name: open-connections
-- In random order, to probe a sample for crashes. Arguments: own id.
SELECT id, presence FROM connection WHERE presence IS NOT NULL AND crashed = 0 AND id <> ? ORDER BY random()

-- name: prune-connections
-- Crashed, closed or of an old boot, and without requests. Arguments: own boot, wall clock a week ago.
DELETE FROM connection
 WHERE (crashed = 1 OR presence IS NULL OR (boot <> ? AND opened_wall_ms < ?))
   AND id NOT IN (SELECT connection FROM request)

-- name: registered-file
-- Whether a connection that is not known to have crashed owns the file. Arguments: file name, file name.
SELECT 1 FROM connection WHERE (presence = ? OR socket = ?) AND crashed = 0

-- name: swept-name
SELECT swept_name AS name FROM counter WHERE only_row = 1

-- name: set-swept-name
-- Arguments: name.
UPDATE counter SET swept_name = ? WHERE only_row = 1

-- name: names-after
-- For sweeps. Arguments: name, how many.
SELECT DISTINCT name FROM request WHERE name > ? ORDER BY name LIMIT ?
