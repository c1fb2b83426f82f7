-- Whether a session listens on `p_channel`, as shown by the advisory lock of queries/announce.sql. Null if this role may not check.
CREATE OR REPLACE FUNCTION holdfast.is_listening_v2(p_channel text) RETURNS boolean LANGUAGE plpgsql STRICT AS $$
DECLARE
  lock_key CONSTANT bigint := hashtextextended(p_channel, 0);
BEGIN
  -- A session's own lock never conflicts.
  IF current_setting('holdfast_listener.channel', true) = p_channel THEN RETURN true; END IF;
  -- Unlocked at once: until then, other transactions would mistake this lock for the listener's.
  RETURN CASE WHEN pg_try_advisory_lock(lock_key) THEN NOT pg_advisory_unlock(lock_key) ELSE true END;
EXCEPTION WHEN insufficient_privilege THEN
  RETURN NULL;
END $$;

-- When the oldest listener of this database subscribed, which is after the last restart or failover. 'infinity' if there is
-- none, or if this role may not check. Reading pg_locks is expensive, so this is called only after a listener has gone.
CREATE OR REPLACE FUNCTION holdfast.listening_since_v2() RETURNS timestamptz LANGUAGE plpgsql AS $$
BEGIN
  RETURN (
    SELECT coalesce(to_timestamp(min((classid::bigint & 65535) << 32 | objid::bigint) / 1000.0), 'infinity') FROM pg_locks
    WHERE locktype = 'advisory' AND objsubid = 1 AND classid::bigint >> 16 = x'6866'::bigint AND mode = 'ShareLock'
      AND database = (SELECT oid FROM pg_database WHERE datname = current_database()));
EXCEPTION WHEN insufficient_privilege THEN
  RETURN 'infinity';
END $$;
