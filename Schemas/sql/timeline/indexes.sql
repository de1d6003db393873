-- Find the latest entry of a user, with which an action may be merged.
CREATE INDEX IF NOT EXISTS timeline_by_category ON chii_timeline (tml_uid, tml_cat, tml_id);
CREATE INDEX IF NOT EXISTS timeline_by_type ON chii_timeline (tml_uid, tml_cat, tml_type, tml_id);
