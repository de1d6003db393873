-- The principals that were added and not revoked. Rights: 0 none, 1 read, 2 append, 3 manage, 4 node, 5 observe, 6 report.
-- Lists are JSON arrays. uid, gid and gids count only if files_right is not 0.
-- vouched_topics: those of `topics` that may open reserved topics, as a JSON array.
-- projections: the rights on projections, as a JSON object: {"orders": "tables"}.
CREATE TABLE principals (
  name TEXT NOT NULL,
  log_right INTEGER NOT NULL CHECK (log_right BETWEEN 0 AND 6),
  topics TEXT NOT NULL,
  consumer_groups TEXT NOT NULL,
  transactional_ids TEXT NOT NULL,
  files_right INTEGER NOT NULL CHECK (files_right BETWEEN 0 AND 3),
  uid INTEGER NOT NULL,
  gid INTEGER NOT NULL,
  gids TEXT NOT NULL,
  certificate TEXT NOT NULL,
  subject TEXT NOT NULL,
  digest BLOB NOT NULL,
  salt BLOB NOT NULL,
  added_by TEXT NOT NULL,
  added_ms INTEGER NOT NULL,
  vouched_topics TEXT NOT NULL DEFAULT '[]',
  projections TEXT NOT NULL DEFAULT '{}',
  servers TEXT NOT NULL DEFAULT '[]',
  PRIMARY KEY (name)
) STRICT, WITHOUT ROWID;
