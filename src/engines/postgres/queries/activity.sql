-- Whether a restore is running in this database, and how many of Holdfast's commits have waited $1 ms for a synchronous standby.
SELECT json_build_object(
  'isRestoring', count(*) FILTER (WHERE application_name = 'pg_restore') > 0,
  'stalledCommits', count(*) FILTER (WHERE wait_event = 'SyncRep' AND query ~ '^CALL .*_v[0-9]+[(]|holdfast schema'
    AND query_start < clock_timestamp() - $1::text::float8 * interval '1 ms')
)::text AS answer
FROM pg_stat_activity WHERE datname = current_database()
