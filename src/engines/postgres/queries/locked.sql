-- The positions in $1, from 0, of the names whose rows are locked. Its own row locks need not be flushed.
SELECT coalesce(json_agg(number - 1), '[]')::text AS answer, set_config('synchronous_commit', 'off', true)
FROM unnest($1::text::bytea[]) WITH ORDINALITY AS given (name, number)
WHERE (SELECT true FROM holdfast.names WHERE name = given.name)
  AND (SELECT true FROM holdfast.names WHERE name = given.name FOR NO KEY UPDATE SKIP LOCKED) IS NULL
