"""A small database of Bangumi as a dump, with made-up names and texts, and the numbers that the scenarios name."""

import time
import zlib

# The columns of the tables that the API uses, in order, after their types. In parentheses: the primary key.
SCHEMA = """
chii_subjects(subject_id)
  u24: subject_id u16: subject_type_id varchar512: subject_name subject_name_cn varchar20: subject_uid u24: subject_creator
  u32: subject_dateline varchar255: subject_image u16: subject_platform text: field_infobox field_meta_tags field_summary
  field_5 u24: field_volumes field_eps subject_wish subject_collect subject_doing subject_on_hold subject_dropped
  u8: subject_series u24: subject_series_entry varchar1: subject_idx_cn u8: subject_airtime i8: subject_nsfw u8: subject_ban
chii_subject_fields(field_sid)
  u24: field_sid u16: field_tid text: field_tags u24: field_rate_1 field_rate_2 field_rate_3 field_rate_4 field_rate_5
  field_rate_6 field_rate_7 field_rate_8 field_rate_9 field_rate_10 u8: field_airtime u32: field_rank year: field_year
  i8: field_mon field_week_day date: field_date u24: field_redirect
chii_subject_relations
  u24: rlt_subject_id u8: rlt_subject_type_id u16: rlt_relation_type u24: rlt_related_subject_id u8: rlt_related_subject_type_id
  rlt_vice_versa u16: rlt_order
chii_subject_revisions(rev_id)
  u24: rev_id u8: rev_type u24: rev_subject_id u16: rev_type_id u24: rev_creator u32: rev_dateline varchar80: rev_name
  rev_name_cn text: rev_field_infobox rev_field_meta_tags rev_field_summary rev_vote_field u24: rev_field_eps
  varchar200: rev_edit_summary u16: rev_platform
chii_episodes(ep_id)
  u24: ep_id ep_subject_id float: ep_sort u8: ep_type ep_disc varchar80: ep_name ep_name_cn i8: ep_rate varchar80: ep_duration
  ep_airdate text: ep_online u24: ep_comment ep_resources text: ep_desc u32: ep_dateline ep_lastpost u8: ep_lock ep_ban
chii_characters(crt_id)
  u24: crt_id varchar255: crt_name u8: crt_role text: crt_infobox crt_summary varchar255: crt_img u24: crt_comment crt_collects
  u32: crt_dateline crt_lastpost i8: crt_lock varchar255: crt_img_anidb u24: crt_anidb_id u8: crt_ban u32: crt_redirect
  u8: crt_nsfw
chii_persons(prsn_id)
  u24: prsn_id varchar255: prsn_name u8: prsn_type text: prsn_infobox i8: prsn_producer prsn_mangaka prsn_artist prsn_seiyu
  prsn_writer prsn_illustrator prsn_actor text: prsn_summary varchar255: prsn_img prsn_img_anidb u24: prsn_comment prsn_collects
  u32: prsn_dateline prsn_lastpost i8: prsn_lock u24: prsn_anidb_id u8: prsn_ban u32: prsn_redirect u8: prsn_nsfw
chii_person_fields(prsn_cat,prsn_id)
  kind: prsn_cat u32: prsn_id u8: gender bloodtype year: birth_year u8: birth_mon birth_day
chii_crt_cast_index(crt_id,prsn_id,subject_id)
  u24: rlt_type crt_id prsn_id subject_id u8: subject_type_id varchar255: summary
chii_crt_subject_index(crt_id,subject_id)
  u24: crt_id subject_id u8: subject_type_id crt_type text: crt_appear_eps u16: crt_order
chii_person_cs_index(prsn_type,prsn_id,subject_id,prsn_position)
  kind: prsn_type u24: prsn_id u16: prsn_position u24: subject_id u8: subject_type_id text: summary prsn_appear_eps
chii_subject_interests(interest_id)
  u32: interest_id u24: interest_uid interest_subject_id u16: interest_subject_type u8: interest_rate interest_type
  interest_has_comment text: interest_comment interest_tag u24: interest_ep_status interest_vol_status
  u32: interest_wish_dateline interest_doing_dateline interest_collect_dateline interest_on_hold_dateline
  interest_dropped_dateline char15: interest_create_ip interest_lasttouch_ip u32: interest_lasttouch u8: interest_private
chii_ep_status(ep_stt_id)
  u24: ep_stt_id ep_stt_uid ep_stt_sid u8: ep_stt_on_prg text: ep_stt_status u32: ep_stt_lasttouch
chii_person_collects(prsn_clt_id)
  u24: prsn_clt_id kind: prsn_clt_cat u24: prsn_clt_mid prsn_clt_uid u32: prsn_clt_dateline
chii_index
  i24: idx_id u8: idx_type varchar80: idx_title text: idx_desc u24: idx_replies idx_subject_total i24: idx_collects
  text: idx_stats u24: idx_award i32: idx_dateline u32: idx_lasttouch i24: idx_uid u8: idx_ban
chii_index_related(idx_rlt_id)
  u24: idx_rlt_id i8: idx_rlt_cat u24: idx_rlt_rid u16: idx_rlt_type u24: idx_rlt_sid idx_rlt_order varchar255: idx_rlt_award
  text: idx_rlt_comment u32: idx_rlt_dateline u8: idx_rlt_ban
chii_index_collects(idx_clt_id)
  u24: idx_clt_id idx_clt_mid idx_clt_uid u32: idx_clt_dateline
chii_members(uid)
  u24: uid char15: username varchar30: nickname varchar255: avatar char8: secques i8: gender adminid u16: groupid char15: regip
  u32: regdate char15: lastip u32: lastvisit lastactivity lastpost date: bday u16: styleid char10: dateformat i8: timeformat
  newsletter char4: timeoffset i8: newpm u16: new_notify u8: username_lock varchar255: ukagaka_settings u16: img_chart
  varchar255: sign char64: password_crypt char50: email text: acl u8: invited
chii_usergroup(usr_grp_id)
  u24: usr_grp_id varchar255: usr_grp_name text: usr_grp_perm u32: usr_grp_dateline
chii_oauth_access_tokens(id)
  i24: id u8: type varchar40: access_token varchar80: client_id user_id timestamp: expires varchar4000: scope varchar255: info
chii_rev_history(rev_id)
  u24: rev_id u8: rev_type u24: rev_mid rev_text_id u32: rev_dateline u24: rev_creator varchar200: rev_edit_summary
chii_rev_text(rev_text_id)
  u24: rev_text_id blob: rev_text
chii_tag_neue_index(tag_id)
  u24: tag_id varchar30: tag_name i8: tag_cat tag_type u24: tag_results u32: tag_dateline tag_lasttouch
chii_tag_neue_list
  u24: tlt_tid tlt_uid u8: tlt_cat tlt_type u24: tlt_mid u32: tlt_dateline
"""
TYPES = {
    "u8": "tinyint unsigned",
    "u16": "smallint unsigned",
    "u24": "mediumint unsigned",
    "u32": "int unsigned",
    "i8": "tinyint",
    "i24": "mediumint",
    "i32": "int",
    "text": "mediumtext",
    "blob": "mediumblob",
    "kind": "enum('prsn','crt')",
    "year": "year(4)",
}
NULLABLE = {"user_id", "scope"}
DEFAULTS = {"date": "0000-00-00", "timestamp": "2100-01-01 00:00:00", "kind": "prsn", "text": "", "blob": b""}

# Infoboxes, and their fields in responses. Those that are malformed have none.
INFOBOXES = [
    ("{{Infobox Crt}}", []),
    ("{{Infobox Crt\n|a=\n|b= 1\n}}", [{"key": "b", "value": "1"}]),
    (
        "{{Infobox Crt\n|a={\n[x]\n[k|y]\n[k|]\n[m| n| o ]\n}\n}}",
        [{"key": "a", "value": [{"v": "x"}, {"k": "k", "v": "y"}, {"k": "m", "v": "n| o"}]}],
    ),
    ("{{Infobox Crt\n|a={\n[k|]\n}\n}}", [{"key": "a", "value": []}]),
    (
        "\n{{Infobox Crt\r\n\r\n  | a =  1 = 2 \r\n|b={\r\n\r\n  [x]  \r\n }\r\n}}\n",
        [{"key": "a", "value": "1 = 2"}, {"key": "b", "value": [{"v": "x"}]}],
    ),
    ("{{Infobox Crt\n|b=1\n|a=2\n|b=3\n}}", [{"key": "b", "value": "1"}, {"key": "a", "value": "2"}, {"key": "b", "value": "3"}]),
    ("{{Infobox Crt\n|a=&lt;b&gt;\n}}", [{"key": "a", "value": "<b>"}]),
    # Not closed: before the next field, before the end, and with another text inside.
    ("{{Infobox Crt\n|a={\n[x]\n|b=1\n}}", []),
    ("{{Infobox Crt\n|a={\n[x]\n}}", []),
    ("{{Infobox Crt\n|a={\nx\n}\n}}", []),
    ("{{Infobox Crt\n|a\n}}", []),
    ("Infobox Crt\n|a=1\n}}", []),
    ("{{Infobox Crt\n|a=1\n", []),
    ("{{Infobox Crt\na=1\n}}", []),
]
# Durations of episodes in seconds.
DURATIONS = [
    ("", 0),
    ("24m", 1440),
    ("1h89m1s", 8941),
    ("23:58", 1438),
    ("1:02:3", 3723),
    ("1:61:3", 0),
    ("1:6:300", 0),
    ("24", 0),
    ("1h30", 0),
    ("1.5h", 5400),
    ("x", 0),
    ("0:24:00", 1440),
]
SUMMARY = "关于" + "字" * 117 + "😀" + "x" * 10


def schema():
    """The tables: their keys, and their columns with types."""
    tables, columns = {}, None
    for line in SCHEMA.strip().splitlines():
        if not line.startswith(" "):
            name, _, key = line.rstrip(")").partition("(")
            columns = []
            tables[name] = key, columns
            continue
        for word in line.split():
            if word.endswith(":"):
                kind = word[:-1]
            else:
                columns.append((word, kind))
    return tables


def literal(value):
    if value is None:
        return "NULL"
    if isinstance(value, bytes):
        return f"0x{value.hex()}" if value else "''"
    if isinstance(value, str):
        return "'" + value.replace("\\", "\\\\").replace("'", "\\'").replace("\n", "\\n").replace("\r", "\\r") + "'"
    return str(value)


class Dump:
    """Writes a dump as mysqldump does."""

    def __init__(self):
        self.tables = schema()
        self.rows = {name: [] for name in self.tables}

    def add(self, table, **values):
        """Adds a row. Other columns have zeros or empty texts."""
        row = []
        for name, kind in self.tables[table][1]:
            default = None if name in NULLABLE else DEFAULTS.get(kind, "" if "char" in kind else 0)
            row.append(values.pop(name, default))
        assert not values, f"{table} has no columns {sorted(values)}"
        self.rows[table].append(row)

    def write(self, path, has_tables):
        with open(path, "w") as file:
            for table, (key, columns) in self.tables.items():
                if has_tables:
                    definitions = []
                    for name, kind in columns:
                        kind = f"{kind.rstrip('0123456789')}({kind.lstrip('varch')})" if "char" in kind else TYPES.get(kind, kind)
                        definitions.append(f"  `{name}` {kind} {'DEFAULT' if name in NULLABLE else 'NOT'} NULL")
                    definitions += [f"  PRIMARY KEY ({', '.join(f'`{name}`' for name in key.split(','))})"] if key else []
                    file.write(f"DROP TABLE IF EXISTS `{table}`;\nCREATE TABLE `{table}` (\n")
                    file.write(",\n".join(definitions) + "\n) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4;\n")
                if self.rows[table]:
                    values = ",".join(f"({','.join(literal(value) for value in row)})" for row in self.rows[table])
                    file.write(f"INSERT INTO `{table}` VALUES {values};\n")


def write_users(path):
    """Users for tests that change collections, which can be added to any database."""
    dump = Dump()
    for user, name in ((900001, "tester"), (900002, "other")):
        dump.add("chii_members", uid=user, username=name, nickname=name.title(), regdate=1000000000, groupid=10)
        dump.add("chii_oauth_access_tokens", id=user, user_id=str(user), access_token=name)
    dump.write(path, has_tables=False)


def deflate(text):
    compressor = zlib.compressobj(wbits=-15)
    return compressor.compress(text.encode()) + compressor.flush()


def php(value):
    """PHP's serialization."""
    if isinstance(value, dict):
        return f"a:{len(value)}:{{{''.join(php(key) + php(item) for key, item in value.items())}}}"
    return f"i:{value};" if isinstance(value, int) else f'{f"s:{len(value.encode())}"}:"{value}";'


def write_database(path):
    dump = Dump()
    add = dump.add
    add_users(add)
    add_subjects(add)
    add_monos(add)
    add_revisions(add)
    add_indices(add)
    # The state of collections before the tests.
    add(
        "chii_subject_interests",
        interest_id=1,
        interest_uid=1,
        interest_subject_id=9,
        interest_subject_type=4,
        interest_type=2,
        interest_rate=8,
        interest_tag="a  b ",
        interest_comment="it&#39;s",
        interest_lasttouch=2,
    )
    add(
        "chii_subject_interests",
        interest_id=2,
        interest_uid=1,
        interest_subject_id=7,
        interest_subject_type=4,
        interest_type=1,
        interest_private=1,
        interest_lasttouch=1,
    )
    add(
        "chii_subject_interests",
        interest_id=3,
        interest_uid=7,
        interest_subject_id=8,
        interest_subject_type=2,
        interest_type=3,
        interest_lasttouch=1,
    )
    for number, (kind, user) in enumerate((("crt", 1), ("prsn", 1)), 1):
        add("chii_person_collects", prsn_clt_id=number, prsn_clt_cat=kind, prsn_clt_mid=9, prsn_clt_uid=user, prsn_clt_dateline=1)
    dump.write(path, has_tables=True)


def add_users(add):
    now, day = int(time.time()), 86400
    ban = php({"user_ban": "1"})
    users = [
        (1, "ni", 1000000000, 10, ""),
        (2, "young", now - 60 * day + 3600, 10, ""),
        (3, "old", now - 60 * day - 1, 10, ""),
        (4, "muted", 1, 4, ""),
        (5, "banned", 1, 5, ""),
        (6, "banned-alone", 1, 10, ban),
        (7, "u", 1136073600, 11, php({"user_wiki_apply": "1", "report": "1"})),
        (8, "writer", 1, 10, ""),
        (14127, "creator", 1, 10, ""),
        (181882, "editor", 1, 10, ""),
        (382951, "382951", 1512262276, 10, ""),
    ]
    for user, name, registered, group, acl in users:
        avatar = {7: "temp", 382951: "000/38/29/382951.jpg?r=1571167246"}.get(user, "")
        add(
            "chii_members",
            uid=user,
            username=name,
            nickname=f"Nick {user}",
            regdate=registered,
            groupid=group,
            acl=acl,
            avatar=avatar,
            timeoffset="9999",
        )
    add("chii_usergroup", usr_grp_id=5, usr_grp_name="banned", usr_grp_perm=ban)
    add("chii_usergroup", usr_grp_id=10, usr_grp_name="user", usr_grp_perm=php({"report": "1"}))
    tokens = [(name, user, None) for user, name, *_ in users] + [
        ("a_development_access_token", 382951, None),
        ("nobody", 0, None),
        ("without-member", 99, None),
        ("legacy", 8, ""),
        ("collection", 8, '{"write:collection":true,"write:indices":false}'),
        ("null", 8, "null"),
        ("number", 8, '{"write:collection":true,"other":1}'),
        ("list", 8, '["write:collection"]'),
        ("none", 8, "{}"),
        ("malformed", 8, "{"),
    ]
    for number, (token, user, scope) in enumerate(tokens, 1):
        add("chii_oauth_access_tokens", id=number, access_token=token, user_id=str(user), scope=scope)
    add("chii_oauth_access_tokens", id=99, access_token="a_expired_token", user_id="382951", expires="2020-12-21 14:16:28")


def add_subjects(add):
    tags = php({0: {"tag_name": "tag", "result": "10", "tag_results": "100"}})
    tags_with_null = (
        '[{"tag_name":"a","result":"3"},{"tag_name":null,"result":"2"},{"tag_name":"b","result":"1","tag_results":"5"}]'
    )
    ps3 = "{{Infobox\n|平台={\n[PS3]\n}\n}}"

    def subject(number, kind, name=None, rank=0, fields=None, **values):
        add("chii_subjects", subject_id=number, subject_type_id=kind, subject_name=name or f"Subject {number}", **values)
        add(
            "chii_subject_fields",
            field_sid=number,
            field_rank=rank,
            field_rate_8=2 if rank else 0,
            field_rate_9=1 if rank else 0,
            **(fields or {}),
        )

    subject(1, 1, subject_platform=1002, field_volumes=12)
    subject(2, 3, fields={"field_tags": tags_with_null})
    subject(3, 2)
    subject(4, 4)
    subject(5, 2, "Merged", fields={"field_redirect": 2})
    subject(6, 4, field_infobox=ps3, fields={"field_date": "2008-02-01"})
    subject(
        7,
        4,
        "a&amp;b",
        5,
        {"field_date": "2008-03-01", "field_tags": tags},
        subject_image="temp",
        field_infobox=ps3,
        field_summary="短",
        field_eps=3,
    )
    subject(8, 2, "Eight", 6, {"field_date": "2008-04-06", "field_year": 2008, "field_mon": 4}, subject_platform=1, field_eps=20)
    subject(9, 4, "v", field_summary=SUMMARY, field_meta_tags="m1  m2", subject_name_cn="汉字")
    subject(10, 1, subject_platform=1003)
    subject(11, 1, subject_platform=1003, subject_series=1)
    subject(12, 2, fields={"field_year": 2008, "field_mon": 7})
    subject(13, 4, field_infobox=ps3, fields={"field_date": "2008-01-20"})
    subject(14, 2, "Locked", subject_ban=2)
    subject(16, 3, "Hidden", 1, subject_nsfw=1)
    for place, number in enumerate((23, 17, 22, 18, 21, 19), 2):
        subject(number, 3, rank=place)
    subject(24, 6, "Future", fields={"field_date": "2108-06-20"})
    for number in (253, 265):
        subject(number, 2, fields={"field_year": 2008})
    for number in range(401, 431):
        subject(number, 2)
    subject(793, 2)
    add("chii_subjects", subject_id=25, subject_type_id=2, subject_name="Without fields")
    for place, (related, relation) in enumerate(((16, 3001), (1, 1), (9999, 1))):
        add(
            "chii_subject_relations",
            rlt_subject_id=7,
            rlt_related_subject_id=related,
            rlt_relation_type=relation,
            rlt_order=place,
        )
    # The tags of editors.
    add("chii_tag_neue_index", tag_id=1, tag_name="TV", tag_type=2, tag_results=1)
    add("chii_tag_neue_list", tlt_tid=1, tlt_type=2, tlt_mid=8)

    # Number, subject, type, place.
    episodes = [(1, 8, 0, 1), (2, 8, 0, 14), (3, 8, 0, 2), (4, 8, 0, 3), (10, 8, 0, 4)]
    episodes += [(100 + sort, 8, 0, sort) for sort in range(5, 21) if sort != 14]
    episodes += (
        [(2530 + place, 253, 0, place) for place in range(1, 27)]
        + [(2560, 253, 1, 12.5), (2561, 253, 2, 1)]
        + [(2561 + place, 253, 3, place) for place in (1, 2, 3)]
    )
    for number, of, kind, place in episodes:
        texts = (
            {"ep_airdate": "2008-07-12", "ep_name": "Second", "ep_name_cn": "第二", "ep_duration": "24m", "ep_comment": 11}
            if number == 2
            else {}
        )
        add("chii_episodes", ep_id=number, ep_subject_id=of, ep_type=kind, ep_sort=place, **texts)
    for number, (text, _) in enumerate(DURATIONS):
        add("chii_episodes", ep_id=3001 + number, ep_subject_id=3, ep_sort=number + 1, ep_duration=text)
    add("chii_episodes", ep_id=7, ep_subject_id=3, ep_sort=99)
    add("chii_episodes", ep_id=8, ep_subject_id=3, ep_sort=98, ep_ban=1)
    add("chii_episodes", ep_id=16, ep_subject_id=16, ep_sort=1)


def add_monos(add):
    for number, values in {
        1: {"crt_name": "&lt;L&gt;", "crt_infobox": "{{Infobox\n|a=&amp;\n}}"},
        2: {},
        3: {},
        4: {},
        5: {"crt_nsfw": 1, "crt_name": "Hidden"},
        6: {"crt_redirect": 8},
        7: {"crt_img": "temp"},
        8: {},
        9: {"crt_name": "v"},
        10: {"crt_name": "Tenth", "crt_infobox": "{{Infobox\n|别名={\n[k|Alias]\n}\n|简体中文名=简体\n|中文名=中文\n}}"},
    }.items():
        add("chii_characters", crt_id=number, crt_role=1, **{"crt_name": f"Character {number}"} | values)
    for number, (text, _) in enumerate(INFOBOXES):
        add("chii_characters", crt_id=1001 + number, crt_name="Infobox", crt_infobox=text)
    careers = {f"prsn_{name}": 1 for name in ("actor", "illustrator", "seiyu", "artist", "mangaka", "producer", "writer")}
    for number, values in {
        1: {"prsn_img": "temp", "prsn_name": "&lt;P&gt;"},
        2: {},
        3: {},
        6: {"prsn_redirect": 8},
        7: careers,
        9: {"prsn_name": "v"},
    }.items():
        add("chii_persons", prsn_id=number, prsn_type=1, **{"prsn_name": f"Person {number}"} | values)
    add("chii_person_fields", prsn_cat="crt", prsn_id=7, gender=2, bloodtype=4, birth_year=1990, birth_mon=2, birth_day=3)
    for character, subject, role in ((1, 8, 1), (2, 8, 1), (3, 8, 1), (1, 793, 1), (1, 32214, 2)):
        add("chii_crt_subject_index", crt_id=character, subject_id=subject, crt_type=role)
    for number in range(272):
        add("chii_crt_cast_index", crt_id=1 + number % 3, prsn_id=1, subject_id=8 if number < 3 else 50000 + number)
    for person, position in ((1, 1001), (2, 3)):
        add("chii_person_cs_index", prsn_id=person, prsn_position=position, subject_id=4)


def add_revisions(add):
    texts = {
        1: {
            348475: {
                "prsn_name": "Revised",
                "prsn_infobox": "i",
                "prsn_summary": "s",
                "profession": {"seiyu": "1"},
                "extra": {"img": "x"},
            }
        },
        2: {1053564: {"crt_name": "C. Revised", "crt_infobox": "i", "summary": "s", "extra": {}}},
        3: {
            500: {
                "ep_sort": "1",
                "ep_type": "0",
                "ep_name": "e",
                "ep_name_cn": "",
                "ep_duration": "24m",
                "ep_airdate": "",
                "ep_desc": "",
            }
        },
    }
    for number, text in texts.items():
        add("chii_rev_text", rev_text_id=number, rev_text=deflate(php(text)))
    add("chii_rev_text", rev_text_id=4, rev_text=b"malformed")
    revisions = [(348475 - number, 3, 9, 1) for number in range(31)] + [(307134 - number, 2, 20, 2) for number in range(31)]
    revisions += [(1062064, 7, 3, 2), (1053564, 2, 3, 2), (1269825, 7, 0, 2), (500, 18, 1, 3), (600, 3, 10, 4), (601, 3, 10, 99)]
    # One of each type for the same entity.
    revisions += [(700 + kind, kind, 30, 1) for kind in (*range(1, 19), 103, 104, *range(181, 186))]
    for number, kind, entity, text in revisions:
        add(
            "chii_rev_history", rev_id=number, rev_type=kind, rev_mid=entity, rev_text_id=text, rev_dateline=1, rev_creator=181882
        )
    for number in range(31):
        add("chii_subject_revisions", rev_id=665556 - number, rev_type=1, rev_subject_id=26, rev_creator=181882, rev_name="S")
    add("chii_subject_revisions", rev_id=718391, rev_type=103, rev_subject_id=1, rev_creator=1, rev_name="Revised")


def add_indices(add):
    # Number, creator, and 1 for deleted or 2 for private ones.
    for number, user, ban in (
        (7, 7, 0),
        (8, 7, 2),
        (9, 7, 1),
        (10, 7, 0),
        (11, 99, 0),
        (233, 2, 0),
        (322, 2, 0),
        (15045, 14127, 0),
    ):
        add("chii_index", idx_id=number, idx_uid=user, idx_ban=ban, idx_title=f"Index {number}", idx_dateline=1, idx_lasttouch=2)
    add("chii_index_collects", idx_clt_id=1, idx_clt_mid=322, idx_clt_uid=1)
    entries = [(10, 16), (9, 1), (7, 1)] + [(15045, subject) for subject in range(401, 422)]
    for number, (index, subject) in enumerate(entries, 1):
        add(
            "chii_index_related",
            idx_rlt_id=number,
            idx_rlt_rid=index,
            idx_rlt_sid=subject,
            idx_rlt_type=2,
            idx_rlt_order=number,
            idx_rlt_comment=f"c{number}",
        )
