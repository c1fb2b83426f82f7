-- Wakes the waiters of the request that had this wake-up lock.
-- :wakeup_lock
DO RELEASE_LOCK(:wakeup_lock);
