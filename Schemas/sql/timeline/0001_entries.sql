-- The entries of the timeline, with the columns of Bangumi's own table.
CREATE TABLE chii_timeline (
  tml_id INTEGER NOT NULL PRIMARY KEY,
  tml_uid INTEGER NOT NULL,
  tml_cat INTEGER NOT NULL,
  tml_type INTEGER NOT NULL,
  tml_related TEXT NOT NULL,
  tml_memo TEXT NOT NULL,
  tml_batch INTEGER NOT NULL,
  tml_source INTEGER NOT NULL,
  tml_dateline INTEGER NOT NULL
) STRICT;
-- The position up to which the messages in each partition of the topic `timeline` have become entries.
CREATE TABLE message_positions (
  partition INTEGER NOT NULL PRIMARY KEY,
  next_offset INTEGER NOT NULL,
  latest_time INTEGER NOT NULL,
  topic_timeline INTEGER NOT NULL
) STRICT;
