-- Records the withdrawn steal $1 as sql/request.sql would, so that it has no effect if it is still in the network.
WITH recorded AS (
  INSERT INTO holdfast.losses VALUES ('steal ' || $1::text, 'steal', clock_timestamp() + interval '15 min') ON CONFLICT (request_id) DO NOTHING
)
SELECT '{}'::text AS answer
