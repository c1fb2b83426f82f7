-- Describes the server and the schema $1. It reads only catalogs, so it needs no privilege and waits for no table lock.
--
-- If the backend is the process $2 that the client logged in to, no pooler shares the session, and it is configured here.
-- statement_timeout must be off: it can cancel a procedure's wait for a synchronous standby.
--
-- `usesLogicalReplication` may also be true after it has ended. Unlike a catalog's rows, its size needs no privilege.
-- Aurora resolves the name aurora_version, but does not always list it in pg_proc.
WITH namespace AS (SELECT oid FROM pg_namespace WHERE nspname = $1::text::name),
tables AS (
  SELECT oid, relname, relowner, relpersistence FROM pg_class
  WHERE relnamespace = (TABLE namespace) AND relname IN ('names', 'requests', 'losses')
),
routines AS (SELECT proname, proowner FROM pg_proc WHERE pronamespace = (TABLE namespace) AND proname = ANY ($3::text::name[]))
SELECT json_build_object(
  'product', version(),
  'version', current_setting('server_version_num')::integer,
  'isReadOnly', pg_is_in_recovery() OR current_setting('transaction_read_only') = 'on',
  'isDurable', current_setting('fsync') = 'on' AND current_setting('full_page_writes') = 'on',
  'isUnlogged', EXISTS (SELECT FROM tables WHERE relpersistence = 'u'),
  'standbyNames', current_setting('synchronous_standby_names', true),
  'usesLogicalReplication', pg_relation_size('pg_catalog.pg_publication') + pg_relation_size('pg_catalog.pg_subscription_rel') > 0,
  'isAurora', to_regproc('aurora_version') IS NOT NULL,
  'isNeon', coalesce(current_setting('neon.timeline_id', true), '') <> '',
  'isDirect', pg_backend_pid()::text = $2::text,
  'configured', ARRAY(
    SELECT set_config(name, value, false) FROM (VALUES ('default_transaction_isolation', 'read committed'), ('statement_timeout', '0'),
      ('lock_timeout', '750'), ('transaction_timeout', '0'), ('client_min_messages', 'warning')) AS settings (name, value)
    WHERE pg_backend_pid()::text = $2::text AND current_setting(name, true) IS NOT NULL),
  'catalog', json_build_object(
    'tables', (SELECT count(*) FROM tables),
    'foreignTables', ARRAY(SELECT relname FROM tables WHERE NOT EXISTS (
      SELECT FROM pg_attribute WHERE attrelid = tables.oid AND attname IN ('min_hold_ends', 'forget_at'))),
    'keys', (SELECT count(*) FROM pg_index WHERE indrelid = ANY (ARRAY(SELECT oid FROM tables)) AND indisunique),
    'routines', ARRAY(SELECT proname FROM routines),
    'comment', (SELECT obj_description(oid, 'pg_class') FROM tables WHERE relname = 'names'),
    'nowMs', floor(date_part('epoch', clock_timestamp()) * 1000),
    'damagedSinceMs', (SELECT substring(obj_description(oid, 'pg_proc') FROM '^tables missing since ([0-9]+)$')::numeric
      FROM pg_proc WHERE pronamespace = (TABLE namespace) AND proname = 'request_v1' LIMIT 1),
    'mayUse', coalesce(has_schema_privilege((TABLE namespace), 'USAGE'), true),
    'mayMigrate', coalesce(has_schema_privilege((TABLE namespace), 'CREATE'), has_database_privilege(current_database(), 'CREATE'))
      AND NOT EXISTS (SELECT FROM tables WHERE NOT pg_has_role(relowner, 'USAGE'))
      AND NOT EXISTS (SELECT FROM routines WHERE NOT pg_has_role(proowner, 'USAGE')))
)::text AS answer
