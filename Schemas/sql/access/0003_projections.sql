-- The rights on projections, as a JSON object: {"orders": "tables"}.
ALTER TABLE principals ADD COLUMN projections TEXT NOT NULL DEFAULT '{}';
