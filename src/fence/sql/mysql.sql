-- The fence for MySQL and MariaDB, InnoDB. `:name :epoch :token` are arguments, `{name}` is a number that the
-- client writes into the text, and the table's name is replaced by the configured one.

-- name: schema
CREATE TABLE IF NOT EXISTS holdfast_fence (
  name  VARBINARY(512) NOT NULL PRIMARY KEY,   -- UTF-8
  epoch BIGINT         NOT NULL,
  token BIGINT         NOT NULL                -- the latest that has entered
) ENGINE=InnoDB

-- name: enter
-- Takes the row's lock until the transaction ends, whether it changes the row or not. Columns are assigned from left to
-- right: `epoch` is still the old one where `token` is decided.
INSERT INTO holdfast_fence (name, epoch, token) VALUES (:name, CAST(:epoch AS SIGNED), CAST(:token AS SIGNED))
ON DUPLICATE KEY UPDATE
  token = IF(epoch < CAST(:epoch AS SIGNED) OR (epoch = CAST(:epoch AS SIGNED) AND token < CAST(:token AS SIGNED)),
             CAST(:token AS SIGNED), token),
  epoch = GREATEST(epoch, CAST(:epoch AS SIGNED))

-- name: seen
-- A locking read sees the row as it is, not as it was when the transaction's snapshot was taken.
SELECT CAST(epoch AS CHAR) AS epoch, CAST(token AS CHAR) AS token FROM holdfast_fence WHERE name = :name FOR UPDATE

-- name: try-enter
-- Like `enter`, but does nothing if the session could wait for the row for longer than {seconds}.
INSERT INTO holdfast_fence (name, epoch, token)
SELECT :name, CAST(:epoch AS SIGNED), CAST(:token AS SIGNED) FROM DUAL WHERE @@innodb_lock_wait_timeout <= {seconds}
ON DUPLICATE KEY UPDATE
  token = IF(epoch < CAST(:epoch AS SIGNED) OR (epoch = CAST(:epoch AS SIGNED) AND token < CAST(:token AS SIGNED)),
             CAST(:token AS SIGNED), token),
  epoch = GREATEST(epoch, CAST(:epoch AS SIGNED))

-- name: try-seen
-- Like `seen`, but returns no row if `try-enter` did nothing.
SELECT CAST(epoch AS CHAR) AS epoch, CAST(token AS CHAR) AS token FROM holdfast_fence
WHERE name = :name AND @@innodb_lock_wait_timeout <= {seconds} FOR UPDATE

-- name: lock
-- Takes the row's lock without changing the mark.
INSERT INTO holdfast_fence (name, epoch, token) VALUES (:name, 0, 0) ON DUPLICATE KEY UPDATE epoch = epoch

-- name: locked
-- Like `seen`. MariaDB returns no row outside a transaction; MySQL has no such variable and skips the comment.
SELECT CAST(epoch AS CHAR) AS epoch, CAST(token AS CHAR) AS token FROM holdfast_fence
WHERE name = :name /*M! AND @@in_transaction */ FOR UPDATE

-- name: rolled-back
-- Returns a row if the mark that a transaction's `locked` returned is not stored, which proves that it was rolled back.
SELECT '0' AS epoch, '0' AS token FROM DUAL
WHERE NOT EXISTS (SELECT 1 FROM holdfast_fence WHERE name = :name AND (epoch, token) >= ({epoch}, {token}))

-- name: lower-lock-timeout
-- The original stays in the session, so that a later `restore-lock-timeout` finds it if this one's never runs.
SET @holdfast_innodb_lock_wait_timeout = COALESCE(@holdfast_innodb_lock_wait_timeout, @@SESSION.innodb_lock_wait_timeout),
    SESSION innodb_lock_wait_timeout = CAST(LEAST(@@SESSION.innodb_lock_wait_timeout, {seconds}) AS UNSIGNED)

-- name: restore-lock-timeout
SET SESSION innodb_lock_wait_timeout =
      CAST(COALESCE(@holdfast_innodb_lock_wait_timeout, @@SESSION.innodb_lock_wait_timeout) AS UNSIGNED),
    @holdfast_innodb_lock_wait_timeout = NULL

-- name: lower-idle-timeout
-- In a transaction, MariaDB's two timeouts replace wait_timeout unless they are 0. The limit is the original value,
-- so a later call can raise a timeout again. Without the inner CAST, MySQL compares a new variable as a string.
SET @holdfast_wait_timeout = COALESCE(@holdfast_wait_timeout, @@SESSION.wait_timeout),
    SESSION wait_timeout =
      CAST(LEAST(CAST(COALESCE(@holdfast_wait_timeout, @@SESSION.wait_timeout) AS UNSIGNED), {seconds}) AS UNSIGNED)
/*M! ,
    @holdfast_idle_transaction_timeout = COALESCE(@holdfast_idle_transaction_timeout, @@SESSION.idle_transaction_timeout),
    SESSION idle_transaction_timeout =
      CAST(LEAST(CAST(COALESCE(@holdfast_idle_transaction_timeout, @@SESSION.idle_transaction_timeout) AS UNSIGNED), {seconds}) AS UNSIGNED),
    @holdfast_idle_write_transaction_timeout = COALESCE(@holdfast_idle_write_transaction_timeout, @@SESSION.idle_write_transaction_timeout),
    SESSION idle_write_transaction_timeout =
      CAST(LEAST(CAST(COALESCE(@holdfast_idle_write_transaction_timeout, @@SESSION.idle_write_transaction_timeout) AS UNSIGNED), {seconds}) AS UNSIGNED)
*/

-- name: restore-idle-timeout
SET SESSION wait_timeout =
      CAST(COALESCE(@holdfast_wait_timeout, @@SESSION.wait_timeout) AS UNSIGNED),
    @holdfast_wait_timeout = NULL
/*M! ,
    SESSION idle_transaction_timeout =
      CAST(COALESCE(@holdfast_idle_transaction_timeout, @@SESSION.idle_transaction_timeout) AS UNSIGNED),
    @holdfast_idle_transaction_timeout = NULL,
    SESSION idle_write_transaction_timeout =
      CAST(COALESCE(@holdfast_idle_write_transaction_timeout, @@SESSION.idle_write_transaction_timeout) AS UNSIGNED),
    @holdfast_idle_write_transaction_timeout = NULL
*/

-- name: heartbeat
DO 0

-- name: stream-flag-name
-- The name of one of a flag's named locks. They belong to the whole server, so it includes the database.
SHA2(CONCAT_WS(' ', DATABASE(), '{digest}', '{range}'), 256)

-- name: streaming-session
-- Returns the ID of the session in which any holder of the lock reads a stream, or NULL. Every transaction sends this
-- statement, so the digest is an argument.
SELECT CAST(IS_USED_LOCK(SHA2(CONCAT_WS(' ', DATABASE(), :name, 'all'), 256)) AS CHAR) AS id

-- name: superseded-session
-- The same for a holder with a lower token. {owners} lists calls of IS_USED_LOCK.
SELECT CAST(COALESCE({owners}) AS CHAR) AS id

-- name: end-superseded-session
-- Fails if the stream has ended meanwhile, because no session has the ID 0.
KILL CONNECTION COALESCE({owners}, 0)
