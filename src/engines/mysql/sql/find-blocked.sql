-- Finds the names whose renewal would wait for another transaction: they have more `present` rows than `unlocked` rows.
-- :names :request_ids
SELECT 'present' AS result, name FROM holdfast_names FORCE INDEX (PRIMARY) WHERE name IN (:names);
SELECT 'unlocked' AS result, name FROM holdfast_names FORCE INDEX (PRIMARY) WHERE name IN (:names) FOR UPDATE SKIP LOCKED;
SELECT 'present' AS result, name FROM holdfast_requests FORCE INDEX (by_request_id) WHERE request_id IN (:request_ids);
SELECT 'unlocked' AS result, name, token FROM holdfast_requests FORCE INDEX (by_request_id) WHERE request_id IN (:request_ids) FOR UPDATE SKIP LOCKED;
