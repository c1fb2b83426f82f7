-- Fails with a lock timeout if another session has locked the tables. No lock has an empty name, so it meets no locked row.
SELECT 1 FROM holdfast_names WHERE name = '' FOR UPDATE NOWAIT;
SELECT 1 FROM holdfast_requests FORCE INDEX (PRIMARY) WHERE name = '' AND position = 0 FOR UPDATE NOWAIT;
