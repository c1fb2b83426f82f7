-- Wake-ups for the waiters in $1 that hold their lock, and for the holders in $2 that were evicted or stolen from.
SELECT json_build_object('granted', coalesce(json_agg(json_build_array(request_id, token)), '[]'))::text AS answer
FROM (
  SELECT request_id, token::text FROM holdfast.requests WHERE request_id = ANY ($1::text::text[]) AND token IS NOT NULL
  UNION ALL
  SELECT request_id, '' FROM holdfast.losses WHERE request_id = ANY ($2::text::text[])
) AS wakeups
