-- 1 for the right observe, for which the check of log_right has no number. log_right is then 0.
ALTER TABLE principals ADD COLUMN observes INTEGER NOT NULL DEFAULT 0;
