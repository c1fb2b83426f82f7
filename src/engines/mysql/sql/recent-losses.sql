-- All stolen or evicted requests whose lease has not ended. Cheaper than still-held.sql for a client with many locks.
SELECT 'loss' AS result, request_id FROM holdfast_losses WHERE until_us > :now AND reason <> 'steal';
