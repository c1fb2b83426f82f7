-- Format 2 to format 3. The default keeps connected format 2 clients working. Runs inside a write transaction.
ALTER TABLE connection ADD COLUMN holders_live_on INTEGER NOT NULL DEFAULT 0;

PRAGMA user_version = 3;
