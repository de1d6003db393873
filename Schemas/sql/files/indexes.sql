-- Indexes for queries only. Rebuilds create them last, because applying events does not need them.
CREATE INDEX IF NOT EXISTS entries_by_cookie ON entries (directory, cookie);
CREATE INDEX IF NOT EXISTS inodes_by_file_id ON inodes (file_id);
CREATE INDEX IF NOT EXISTS deleted_files_by_time ON deleted_files (deleted_ms);
CREATE INDEX IF NOT EXISTS inodes_of_directories ON inodes (inode) WHERE kind = 2;
CREATE INDEX IF NOT EXISTS kept_entries_by_cookie ON kept_entries (directory, cookie);
-- With a plain comparison, SQLite would compile each statement that compares stripe with a parameter again for every run.
CREATE INDEX IF NOT EXISTS stripes_of_patches ON stripes (inode, stripe, version) WHERE stripe / 4503599627370496 > 0;
-- The names that begin with .upload-
CREATE INDEX IF NOT EXISTS entries_of_uploads ON entries (name) WHERE name BETWEEN x'2e75706c6f61642d' AND x'2e75706c6f61642e';
