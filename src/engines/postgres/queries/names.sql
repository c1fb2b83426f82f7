-- Up to $3 names that are in use, from $1 to before $2, in byte order.
SELECT coalesce(json_agg(encode(name, 'hex') ORDER BY name), '[]')::text AS answer
FROM (
  SELECT name FROM holdfast.names
  WHERE name >= $1::text::bytea AND name < $2::text::bytea
    AND (queued OR (token IS NOT NULL AND greatest(lease_ends, min_hold_ends) > clock_timestamp()))
  ORDER BY name LIMIT $3::text::integer
) AS page
