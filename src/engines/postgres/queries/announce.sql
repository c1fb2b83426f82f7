-- Shows other sessions that this one listens on the channel $1, and since when, until it ends. sql/listeners.sql reads the result.
--
-- Both locks are shared, because the server may still have this client's previous session. The second key is a 16-bit tag followed
-- by the time in milliseconds.
SELECT pg_advisory_lock_shared(hashtextextended($1, 0)),
  pg_try_advisory_lock_shared(x'6866'::bigint << 48 | floor(date_part('epoch', clock_timestamp()) * 1000)::bigint),
  set_config('holdfast_listener.channel', $1, false)
