-- Indexes are not part of the format: SQLite maintains them for clients of every release.

-- The lowest limit of a semaphore. Exclusive locks and readers have no entry.
CREATE INDEX IF NOT EXISTS request_limit ON request (name, max_holders)
 WHERE mode = 'shared' AND max_holders < 9007199254740991;

-- Weighted requests; see weights.ts. Other requests have no entry.
CREATE INDEX IF NOT EXISTS request_weighted ON request (name, position)
 WHERE mode = 'shared' AND value > 'holdfast:weight:' AND value < 'holdfast:weight;';
