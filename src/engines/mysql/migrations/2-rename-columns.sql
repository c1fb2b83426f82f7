-- Migration from format 1 to format 2. It keeps held locks, minimum holds and tokens, and does nothing on format 2.
-- Stop the clients that use format 1 first. It requires the ALTER privilege, and must run on a single connection.
--
-- Each step is atomic and tests whether it is still needed, so an interrupted migration can be run again. The column
-- holdfast_names.owner identifies format 1 and is renamed last, so no client can use half-migrated tables.
-- The table holdfast_endings is no longer used afterwards and can be dropped. It is replaced by holdfast_losses, on which
-- an account with per-table privileges needs the GRANT that is listed at the top of this script.

-- Step 1. Clients of format 1 cannot change a lock after this.
SET @holdfast_step = IF(EXISTS (SELECT 1 FROM information_schema.columns
    WHERE table_schema = DATABASE() AND table_name = 'holdfast_names' AND column_name = 'queued'),
  'ALTER TABLE holdfast_names DROP COLUMN turn, RENAME COLUMN queued TO has_queue, RENAME COLUMN most TO max_holders,
    RENAME COLUMN kept_us TO kept_until_us, RENAME COLUMN bell TO wakeup_lock', 'DO 0');
PREPARE holdfast_step FROM @holdfast_step;
EXECUTE holdfast_step;

-- Step 2. Format 1 marks a released minimum hold with a null owner, and format 2 with an ended lease.
SET @holdfast_step = IF(EXISTS (SELECT 1 FROM information_schema.columns
    WHERE table_schema = DATABASE() AND table_name = 'holdfast_requests' AND column_name = 'owner'),
  'UPDATE holdfast_requests SET expires_us = 0, owner = UUID() WHERE owner IS NULL', 'DO 0');
PREPARE holdfast_step FROM @holdfast_step;
EXECUTE holdfast_step;

-- Step 3.
SET @holdfast_step = IF(EXISTS (SELECT 1 FROM information_schema.columns
    WHERE table_schema = DATABASE() AND table_name = 'holdfast_requests' AND column_name = 'owner'),
  'ALTER TABLE holdfast_requests RENAME COLUMN place TO position, CHANGE COLUMN owner request_id VARBINARY(64) NOT NULL,
    RENAME COLUMN most TO max_holders, RENAME COLUMN kept_us TO kept_until_us, RENAME COLUMN bell TO wakeup_lock,
    RENAME INDEX by_owner TO by_request_id', 'DO 0');
PREPARE holdfast_step FROM @holdfast_step;
EXECUTE holdfast_step;

-- Step 4. The same as step 2 for holders in the row of their name. Format 1 also leaves stale times in a row without a token.
SET @holdfast_step = IF(EXISTS (SELECT 1 FROM information_schema.columns
    WHERE table_schema = DATABASE() AND table_name = 'holdfast_names' AND column_name = 'owner'),
  'UPDATE holdfast_names SET expires_us = 0, kept_until_us = IF(token IS NULL, 0, kept_until_us), owner = UUID()
    WHERE owner IS NULL AND (has_queue = 1 OR kept_until_us > 0)', 'DO 0');
PREPARE holdfast_step FROM @holdfast_step;
EXECUTE holdfast_step;

-- Step 5.
SET @holdfast_step = IF(EXISTS (SELECT 1 FROM information_schema.columns
    WHERE table_schema = DATABASE() AND table_name = 'holdfast_names' AND column_name = 'owner'),
  'ALTER TABLE holdfast_names RENAME COLUMN owner TO request_id', 'DO 0');
PREPARE holdfast_step FROM @holdfast_step;
EXECUTE holdfast_step;
DEALLOCATE PREPARE holdfast_step;
