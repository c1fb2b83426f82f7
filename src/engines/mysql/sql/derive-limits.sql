-- Raises the limits of the weighted requests, as src/core/contract/queue.ts describes. Precedes grant.sql where weights are involved.
-- :name
-- Reads @now. The `client` of a weighted request ends with `[WEIGHT,PERMITS]]`.
--
-- grant.sql then removes the expired requests, which are not counted here. The lowest permits are those of the whole queue,
-- because MariaDB computes a running MIN() in quadratic time. A limit is never lowered, so holders keep satisfying the rule.
SELECT MIN(IF(RIGHT(client, 2) = ']]', CAST(SUBSTRING_INDEX(SUBSTRING_INDEX(client, ',', -1), ']', 1) AS SIGNED), max_holders))
FROM holdfast_requests FORCE INDEX (PRIMARY) WHERE name = :name AND shared = 1 AND GREATEST(expires_us, kept_until_us) > @now
INTO @permits;

UPDATE (
  SELECT position, @permits - SUM(CAST(SUBSTRING_INDEX(SUBSTRING_INDEX(client, '[', -1), ',', 1) AS SIGNED) - 1)
    OVER (ORDER BY position ROWS UNBOUNDED PRECEDING) AS derived
  FROM holdfast_requests FORCE INDEX (PRIMARY)
  WHERE name = :name AND RIGHT(client, 2) = ']]' AND GREATEST(expires_us, kept_until_us) > @now
) AS weighted STRAIGHT_JOIN holdfast_requests AS request FORCE INDEX (PRIMARY)
  ON request.name = :name AND request.position = weighted.position
SET request.max_holders = weighted.derived WHERE request.max_holders < weighted.derived;

-- The checkpoint has the old limits.
UPDATE holdfast_names SET token = NULL WHERE name = :name AND has_queue = 1;
