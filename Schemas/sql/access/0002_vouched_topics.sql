-- Those of `topics` that may open reserved topics, as a JSON array.
ALTER TABLE principals ADD COLUMN vouched_topics TEXT NOT NULL DEFAULT '[]';
