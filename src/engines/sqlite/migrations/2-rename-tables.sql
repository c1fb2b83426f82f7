-- Format 1 to format 2. Only names change. Runs inside a write transaction.
ALTER TABLE counter RENAME COLUMN swept TO swept_name;

ALTER TABLE visitor RENAME TO connection;
ALTER TABLE connection RENAME COLUMN bell TO socket;
ALTER TABLE connection RENAME COLUMN gone TO crashed;

ALTER TABLE request RENAME COLUMN place TO position;
ALTER TABLE request RENAME COLUMN owner TO request_id;
ALTER TABLE request RENAME COLUMN visitor TO connection;
ALTER TABLE request RENAME COLUMN places TO max_holders;

ALTER TABLE sighting RENAME TO foreign_request;
ALTER TABLE foreign_request RENAME COLUMN place TO position;
ALTER TABLE foreign_request RENAME COLUMN owner TO request_id;

ALTER TABLE ended RENAME TO ended_request;
ALTER TABLE ended_request RENAME COLUMN owner TO request_id;

PRAGMA user_version = 2;
