-- The unexpired requests of each name in $1, in queue order.
SELECT json_build_object('answers', json_agg((
  SELECT coalesce(json_agg(json_build_object(
    'shared', shared, 'maxHolders', max_holders, 'token', token::text, 'isReleased', request_id IS NULL,
    'details', encode(details, 'hex'), 'sinceMs', floor(date_part('epoch', since) * 1000),
    'remainingMs', date_part('epoch', greatest(lease_ends, min_hold_ends) - clock_timestamp()) * 1000) ORDER BY position), '[]')
  FROM (
    SELECT 0 AS position, shared, max_holders, token, request_id, details, since, lease_ends, min_hold_ends
    FROM holdfast.names WHERE name = given.name AND NOT queued AND token IS NOT NULL
    UNION ALL
    SELECT position, shared, max_holders, token, request_id, details, since, lease_ends, min_hold_ends
    FROM holdfast.requests WHERE name = given.name
  ) AS queue
  WHERE greatest(lease_ends, min_hold_ends) > clock_timestamp()
) ORDER BY number))::text AS answer
FROM unnest($1::text::bytea[]) WITH ORDINALITY AS given (name, number)
