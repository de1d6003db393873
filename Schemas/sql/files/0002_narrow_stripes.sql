-- The data chunks that the policy of a stripe has, if the disks allowed only fewer when it was written. Otherwise 0.
ALTER TABLE stripes ADD COLUMN policy_data_chunks INTEGER NOT NULL DEFAULT 0;
