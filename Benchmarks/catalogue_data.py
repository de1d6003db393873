"""A made-up database of subjects for `catalogue.py`, in SQL as mysqldump writes it.

Sizes and frequencies follow the sample database that Bangumi publishes for developers; all texts are random. The same number
of subjects always makes the same file.
"""

import itertools
import json
import random

INSERT_BYTES = 1 << 20
# Each user has collected as many subjects.
COLLECTIONS_OF_USER = 30
# wrk asks for these, and nginx keeps a file open for each.
REQUESTED = 12_000

# The columns and keys that the API needs. Columns are NOT NULL; numbers are 0 unless given.
TABLES = {
    "chii_subjects": """
        subject_id mediumint unsigned; subject_type_id smallint unsigned; subject_name varchar(512);
        subject_name_cn varchar(512); subject_image varchar(255); subject_platform smallint unsigned;
        field_infobox mediumtext; field_meta_tags mediumtext; field_summary mediumtext; field_volumes mediumint unsigned;
        field_eps mediumint unsigned; subject_wish mediumint unsigned; subject_collect mediumint unsigned;
        subject_doing mediumint unsigned; subject_on_hold mediumint unsigned; subject_dropped mediumint unsigned;
        subject_series tinyint unsigned; subject_nsfw tinyint; subject_ban tinyint unsigned; PRIMARY KEY (subject_id);
        KEY (subject_type_id)""",
    "chii_subject_fields": """
        field_sid mediumint unsigned; field_tags mediumtext; field_rate_1 mediumint unsigned;
        field_rate_2 mediumint unsigned; field_rate_3 mediumint unsigned; field_rate_4 mediumint unsigned;
        field_rate_5 mediumint unsigned; field_rate_6 mediumint unsigned; field_rate_7 mediumint unsigned;
        field_rate_8 mediumint unsigned; field_rate_9 mediumint unsigned; field_rate_10 mediumint unsigned;
        field_rank int unsigned; field_year year; field_mon tinyint; field_date date; field_redirect mediumint unsigned;
        PRIMARY KEY (field_sid); KEY (field_rank); KEY (field_date); KEY (field_year, field_mon)""",
    "chii_subject_relations": """
        rlt_subject_id mediumint unsigned; rlt_relation_type smallint unsigned; rlt_related_subject_id mediumint unsigned;
        rlt_vice_versa tinyint unsigned; rlt_order smallint unsigned;
        UNIQUE KEY (rlt_subject_id, rlt_related_subject_id, rlt_vice_versa)""",
    "chii_episodes": """
        ep_id mediumint unsigned; ep_subject_id mediumint unsigned; ep_sort float unsigned; ep_type tinyint unsigned;
        ep_disc tinyint unsigned; ep_name varchar(80); ep_name_cn varchar(80); ep_duration varchar(80);
        ep_airdate varchar(80); ep_comment mediumint unsigned; ep_desc mediumtext; ep_ban tinyint unsigned;
        PRIMARY KEY (ep_id); KEY (ep_subject_id, ep_ban, ep_sort)""",
    "chii_characters": """
        crt_id mediumint unsigned; crt_name varchar(255); crt_role tinyint unsigned; crt_infobox mediumtext;
        crt_summary mediumtext; crt_img varchar(255); crt_comment mediumint unsigned; crt_collects mediumint unsigned;
        crt_ban tinyint unsigned; crt_redirect int unsigned; crt_nsfw tinyint unsigned; PRIMARY KEY (crt_id)""",
    "chii_persons": """
        prsn_id mediumint unsigned; prsn_name varchar(255); prsn_type tinyint unsigned; prsn_infobox mediumtext;
        prsn_producer tinyint; prsn_mangaka tinyint; prsn_artist tinyint; prsn_seiyu tinyint; prsn_writer tinyint;
        prsn_illustrator tinyint; prsn_actor tinyint; prsn_summary mediumtext; prsn_img varchar(255);
        prsn_comment mediumint unsigned; prsn_collects mediumint unsigned; prsn_ban tinyint unsigned;
        prsn_redirect int unsigned; prsn_nsfw tinyint unsigned; PRIMARY KEY (prsn_id)""",
    "chii_person_fields": """
        prsn_cat enum('prsn','crt'); prsn_id int unsigned; gender tinyint unsigned; bloodtype tinyint unsigned;
        birth_year year; birth_mon tinyint unsigned; birth_day tinyint unsigned; PRIMARY KEY (prsn_cat, prsn_id)""",
    "chii_crt_subject_index": """
        crt_id mediumint unsigned; subject_id mediumint unsigned; crt_type tinyint unsigned; crt_appear_eps mediumtext;
        PRIMARY KEY (crt_id, subject_id); KEY (subject_id)""",
    "chii_crt_cast_index": """
        crt_id mediumint unsigned; prsn_id mediumint unsigned; subject_id mediumint unsigned;
        PRIMARY KEY (crt_id, prsn_id, subject_id); KEY (prsn_id); KEY (subject_id)""",
    "chii_subject_interests": """
        interest_id int unsigned AUTO_INCREMENT; interest_uid mediumint unsigned; interest_subject_id mediumint unsigned;
        interest_subject_type smallint unsigned; interest_rate tinyint unsigned; interest_type tinyint unsigned;
        interest_has_comment tinyint unsigned; interest_comment mediumtext; interest_tag mediumtext;
        interest_ep_status mediumint unsigned; interest_vol_status mediumint unsigned; interest_wish_dateline int unsigned;
        interest_doing_dateline int unsigned; interest_collect_dateline int unsigned;
        interest_on_hold_dateline int unsigned; interest_dropped_dateline int unsigned; interest_create_ip char(15);
        interest_lasttouch_ip char(15); interest_lasttouch int unsigned; interest_private tinyint unsigned;
        PRIMARY KEY (interest_id); UNIQUE KEY (interest_uid, interest_subject_id); KEY (interest_subject_id, interest_type);
        KEY (interest_subject_id, interest_rate, interest_private); KEY (interest_uid, interest_lasttouch)""",
    "chii_members": """
        uid mediumint unsigned; username char(15); nickname varchar(30); avatar varchar(255); groupid smallint unsigned;
        regdate int unsigned; timeoffset char(4); new_notify smallint unsigned; sign varchar(255); email char(50);
        acl mediumtext; PRIMARY KEY (uid); UNIQUE KEY (username)""",
    "chii_usergroup": """
        usr_grp_id mediumint unsigned; usr_grp_perm mediumtext; PRIMARY KEY (usr_grp_id)""",
    "chii_oauth_access_tokens": """
        id mediumint; access_token varchar(40); user_id varchar(80); expires timestamp; scope varchar(4000);
        PRIMARY KEY (id); UNIQUE KEY (access_token)""",
    "chii_tag_neue_index": """
        tag_id mediumint unsigned AUTO_INCREMENT; tag_name varchar(30); tag_cat tinyint; tag_type tinyint;
        tag_results mediumint unsigned; tag_dateline int unsigned; tag_lasttouch int unsigned; PRIMARY KEY (tag_id);
        KEY (tag_name, tag_cat, tag_type)""",
    "chii_tag_neue_list": """
        tlt_tid mediumint unsigned; tlt_uid mediumint unsigned; tlt_cat tinyint unsigned; tlt_type tinyint unsigned;
        tlt_mid mediumint unsigned; tlt_dateline int unsigned; KEY (tlt_tid, tlt_uid, tlt_cat, tlt_type, tlt_mid);
        KEY (tlt_cat, tlt_mid, tlt_tid)""",
}


class Kind:
    """A type of subjects.

    Lists are the minimum, the quantiles 0.1, 0.25, 0.5, 0.75 and 0.9, and the maximum; sizes are in bytes.
    """

    def __init__(self, number, share, platforms, scripts, name, infobox, summary, tags, episodes, fields):
        self.number, self.share, self.platforms, self.scripts, self.fields = number, share, platforms, scripts, fields.split()
        self.name, self.infobox, self.summary, self.tags, self.episodes = map(spread, (name, infobox, summary, tags, episodes))


def spread(quantiles):
    """A thousand values with these quantiles."""
    places = [0, 0.1, 0.25, 0.5, 0.75, 0.9, 1]
    values = []
    for number in range(1000):
        place = (number + 0.5) / 1000
        index = max(index for index, low in enumerate(places[:-1]) if low <= place)
        share = (place - places[index]) / (places[index + 1] - places[index])
        values.append(round(quantiles[index] + share * (quantiles[index + 1] - quantiles[index])))
    return values


KINDS = [
    # Scripts of names: Japanese, Latin, Chinese.
    Kind(
        1,
        11,
        [1001, 1001, 1002, 1002, 1003],
        (8, 1, 2),
        [4, 4, 5, 8, 18, 26, 30],
        [188, 250, 254, 290, 370, 374, 564],
        [348, 381, 404, 599, 745, 846, 1054],
        [1, 6, 9, 14, 20, 30, 30],
        [0] * 7,
        "出版社 价格 连载杂志 发售日 册数 页数 话数 ISBN 作者 其他",
    ),
    Kind(
        2,
        46,
        [1, 1, 1, 1, 3, 2, 5],
        (34, 6, 6),
        [2, 4, 6, 11, 20, 27, 33],
        [281, 310, 658, 1105, 1681, 2418, 3729],
        [0, 274, 506, 709, 913, 1131, 1880],
        [2, 12, 22, 30, 30, 30, 30],
        [1, 1, 6, 12, 13, 26, 50],
        "话数 放送开始 放送星期 官方网站 播放电视台 播放结束 Copyright 原作 导演 脚本 音乐 "
        "人物设定 系列构成 美术监督 色彩设计 作画监督 摄影监督 音响监督 动画制作",
    ),
    Kind(
        3,
        10,
        [0],
        (1, 6, 3),
        [2, 4, 5, 9, 13, 34, 34],
        [152, 159, 183, 183, 257, 757, 757],
        [103, 198, 251, 383, 625, 1336, 1336],
        [1, 4, 8, 12, 20, 30, 30],
        [0, 0, 0, 0, 9, 14, 30],
        "版本特性 发售日期 价格 播放时长 录音 碟片数量 艺术家 厂牌",
    ),
    Kind(
        4,
        12,
        [4001, 4001, 4001, 4002],
        (6, 6, 0),
        [7, 8, 8, 14, 19, 20, 39],
        [100, 145, 274, 465, 786, 1384, 3471],
        [177, 444, 589, 798, 1785, 1961, 2101],
        [1, 6, 10, 20, 28, 30, 30],
        [0] * 7,
        "游戏类型 游戏引擎 游玩人数 发行日期 售价 官方网站 开发 发行 剧本 音乐",
    ),
    Kind(
        6,
        22,
        [1, 2, 2, 2, 2, 3],
        (1, 20, 1),
        [4, 8, 14, 24, 25, 29, 39],
        [372, 397, 436, 473, 892, 1344, 1575],
        [0, 0, 65, 225, 513, 1003, 1278],
        [0, 3, 6, 10, 20, 30, 30],
        [1, 7, 9, 12, 22, 23, 24],
        "集数 开始 结束 类型 国家/地区 语言 每集长 频道 电视网 电视台 视频制式 音频制式 "
        "首播国家 首播地区 台湾名称 港澳名称 导演 编剧",
    ),
]
RATINGS = spread([0, 8, 30, 173, 1794, 6674, 23732])
RATING_SHARES = [0.4, 0.2, 0.4, 1.1, 3.2, 9.3, 19, 29, 20.7, 16.7]
YEARS = spread([1970, 1998, 2004, 2009, 2017, 2022, 2026])


class Words:
    """Random words and texts in three scripts, with frequent and rare words."""

    def __init__(self, rng):
        self.rng = rng
        signs = [chr(0x4E00 + 7 * number) for number in range(2900)]
        weights = list(itertools.accumulate(1 / (number + 20) for number in range(len(signs))))
        kana = [chr(code) for code in range(0x30A2, 0x30F4)]
        consonants, vowels = "bcdfghjklmnprstvwyz", "aeiou"
        rng.shuffle(signs)
        self.chinese = ["".join(rng.choices(signs, cum_weights=weights, k=rng.choice([1, 2, 2, 2, 3]))) for _ in range(12_000)]
        katakana = ["".join(rng.choices(kana, k=rng.randint(2, 5))) for _ in range(6000)]
        self.japanese = [word for pair in zip(katakana, self.chinese) for word in pair]
        self.latin = [
            "".join(rng.choice(consonants) + rng.choice(vowels) for _ in range(rng.randint(1, 4))).capitalize()
            for _ in range(8000)
        ]
        self.weights = {
            id(words): list(itertools.accumulate(1 / (number + 30) for number in range(len(words))))
            for words in (self.chinese, self.japanese, self.latin)
        }
        self.text = "".join(
            word + rng.choice(("", "", "", "", "，", "。", "\\n　　"))
            for word in rng.choices(self.chinese, cum_weights=self.weights[id(self.chinese)], k=300_000)
        )
        self.values = ["", "2012-04-08"] * 3000 + [
            self.name(place % 3, length) for place, length in zip(range(18_000), itertools.cycle((6, 10, 16, 30)))
        ]

    def name(self, script, length):
        """A name of about `length` characters."""
        words = self.japanese if script == 0 else self.latin if script == 1 else self.chinese
        joint, each = (" ", 6) if script == 1 else (self.rng.choice(("", "", "の", "・")), 3) if script == 0 else ("", 2)
        return joint.join(self.rng.choices(words, cum_weights=self.weights[id(words)], k=max(1, round(length / each))))

    def passage(self, size):
        """A text of about `size` bytes."""
        start = self.rng.randrange(len(self.text) - size)
        # Half of an escaped line break would escape what follows.
        return self.text[start : start + size // 3].strip("\\n")


def infobox_fields(words, kind):
    """Lines of an infobox, without the names."""
    size, lines = words.rng.choice(kind.infobox), []
    fields = itertools.cycle(kind.fields)
    while size > 110:
        lines.append(f"|{next(fields)}= {words.rng.choice(words.values)}\\n")
        size -= len(lines[-1].encode()) - 1
    return "".join(lines)


def serialized_tags(rng, names, count):
    """Tags as PHP serializes them."""
    uses, entries = rng.choice(RATINGS) // 3 + count, []
    for number, name in enumerate(dict.fromkeys(rng.choices(names, cum_weights=TAG_WEIGHTS, k=count))):
        result = str(max(1, uses // (number + 1)))
        entries.append(f's:8:"tag_name";s:{len(name.encode())}:"{name}";s:6:"result";s:{len(result)}:"{result}";')
    return f"a:{len(entries)}:{{{''.join(f'i:{number};a:2:{{{entry}}}' for number, entry in enumerate(entries))}}}".replace(
        '"', '\\"'
    )


TAGS_OF_KIND = 1500
TAG_WEIGHTS = list(itertools.accumulate(1 / (number + 5) for number in range(TAGS_OF_KIND)))


class Dump:
    def __init__(self, path):
        self.file = open(path, "wb")
        self.write("/*!40101 SET NAMES utf8mb4 */;\n/*!40101 SET SQL_MODE='NO_AUTO_VALUE_ON_ZERO' */;\n")

    def write(self, text):
        self.file.write(text.encode())

    def table(self, name, rows):
        """Writes a table. A row is the text between its parentheses."""
        lines = []
        for part in TABLES[name].split(";"):
            words = part.split()
            if "KEY" in words:
                kind, columns = " ".join(words).rstrip(")").split("(")
                # As in a dump, each key has a name, and all names are quoted.
                name_of_key = "" if "PRIMARY" in kind else f"`key_{len(lines)}` "
                lines.append(f"{kind}{name_of_key}({','.join(f'`{column.strip()}`' for column in columns.split(','))})")
            else:
                column, kind, *more = words
                kind = " ".join([kind, *(word for word in more if word == "unsigned")])
                default = "" if "text" in kind or "AUTO_INCREMENT" in more else " DEFAULT " + default_of(kind)
                null = (
                    "DEFAULT NULL"
                    if column == "scope"
                    else f"NOT NULL{default}{' AUTO_INCREMENT' if 'AUTO_INCREMENT' in more else ''}"
                )
                lines.append(f"`{column}` {kind} {null}")
        columns = ",\n  ".join(lines)
        self.write(
            f"DROP TABLE IF EXISTS `{name}`;\nCREATE TABLE `{name}` (\n  {columns}\n) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4;\n"
        )
        pending, size = [], 0
        for row in rows:
            pending.append(row)
            size += len(row)
            if size > INSERT_BYTES // 2:
                self.insert(name, pending)
                pending, size = [], 0
        if pending:
            self.insert(name, pending)

    def insert(self, name, rows):
        self.write(f"INSERT INTO `{name}` VALUES ({'),('.join(rows)});\n")


def default_of(kind):
    if "char" in kind:
        return "''"
    return {"date": "'0000-00-00'", "timestamp": "CURRENT_TIMESTAMP", "year": "'0000'", "enum('prsn','crt')": "'prsn'"}.get(
        kind, "'0'"
    )


def users(count):
    """The number of users: on average, each subject is in one collection."""
    return max(100, count // COLLECTIONS_OF_USER)


def is_plain(number):
    """True if everybody gets the subject: the others are adult, or were merged into the one before."""
    return number % 33 != 16 and number % 50 != 7


def skewed(rng, count):
    """The place of an item by its popularity: half of the choices are in the first eighth."""
    return int(count * rng.random() ** 3)


def generate(folder, count):
    """Writes `dump.sql`, and `requests.json` with what clients ask for: ids and names of subjects, the popular ones first."""
    rng = random.Random(count)
    words = Words(rng)
    numbers = range(1, count + 1)
    kinds = rng.choices(KINDS, [kind.share for kind in KINDS], k=count)
    popular = rng.sample(numbers, count)
    dump = Dump(f"{folder}/dump.sql")
    names = {}

    tag_names = {kind: list(dict.fromkeys(words.name(2, 3) for _ in range(3 * TAGS_OF_KIND)))[:TAGS_OF_KIND] for kind in KINDS}
    tag_ids = {kind: range(1 + index * TAGS_OF_KIND, 1 + (index + 1) * TAGS_OF_KIND) for index, kind in enumerate(KINDS)}
    # Texts are reused far enough from each other that compression does not find them.
    boxes = {kind: [infobox_fields(words, kind) for _ in range(3000)] for kind in KINDS}
    tags = {kind: [serialized_tags(rng, tag_names[kind], rng.choice(kind.tags)) for _ in range(3000)] for kind in KINDS}
    # The tags of editors, which a third of the subjects have.
    wiki_tags = [sorted(rng.sample(range(60), rng.randint(1, 4))) if rng.random() < 0.33 else () for _ in numbers]

    def subjects():
        for number, kind, meta in zip(numbers, kinds, wiki_tags):
            script = rng.choices((0, 1, 2), kind.scripts)[0]
            length = rng.choice(kind.name)
            name, chinese = words.name(script, length), words.name(2, length * 0.6) if rng.random() < 0.86 else ""
            names[number] = name
            aliases = "".join(f"[{words.name(place % 2, length)}]\\n" for place in range(rng.choice((0, 0, 1, 1, 2, 3))))
            infobox = f"{{{{Infobox animanga\\n|中文名= {chinese}\\n|别名={{\\n{aliases}}}\\n{rng.choice(boxes[kind])}}}}}"
            collected = rng.choice(RATINGS)
            yield (
                f"{number},{kind.number},'{name}','{chinese}','{number % 256:02x}/{number // 256 % 256:02x}/{number}_a1B2c.jpg',"
                f"{rng.choice(kind.platforms)},"
                f"'{infobox}','{' '.join(tag_names[kind][place] for place in meta)}',"
                f"'{words.passage(rng.choice(kind.summary))}',0,"
                f"{rng.choice(kind.episodes)},{collected // 5},{collected},{collected // 15},{collected // 30},"
                f"{collected // 40},0,{int(number % 33 == 16)},0"
            )

    def fields():
        ranks = iter(rng.sample(numbers, count))
        for number, kind in zip(numbers, kinds):
            total = rng.choice(RATINGS)
            rates = ",".join(str(int(total * share / 100)) for share in RATING_SHARES)
            year, month = rng.choice(YEARS), rng.randint(1, 12)
            date = f"{year},{month},'{year}-{month:02}-{rng.randint(1, 28):02}'" if number % 16 else "0000,0,'0000-00-00'"
            rank, redirect = next(ranks) if total > 30 else 0, number - 1 if number % 50 == 7 else 0
            yield f"{number},'{rng.choice(tags[kind])}',{rates},{rank},{date},{redirect}"

    def episodes():
        titles = [words.name(place % 3, 8) for place in range(30_000)]
        ids = itertools.count(1)
        for number, kind in zip(numbers, kinds):
            # Many subjects have a number of episodes, but no rows for them.
            for sort in range(1, rng.choice(kind.episodes) + 1 if number % 3 else 1):
                title = titles[int(rng.random() * 30_000)]
                text = words.passage(600) if sort % 8 == 0 else ""
                yield f"{next(ids)},{number},{sort},0,0,'{title}','','24m','2012-04-{sort % 28 + 1:02}',{sort},'{text}',0"

    def people(total, flags):
        for number in range(1, total + 1):
            name = words.name(number % 3, 5)
            infobox = (
                f"{{{{Infobox Crt\\n|简体中文名= {words.name(2, 4)}\\n|别名={{\\n[{words.name(0, 6)}]\\n[纯假名|]\\n}}\\n"
                "|性别= \\n|生日= \\n|血型= \\n|身高= \\n}}"
            )
            summary, image = words.passage(rng.choice(KINDS[0].summary)), f"'{number % 256:02x}/{number}_crt_a1B2c.jpg'"
            yield (f"{number},'{name}',1,'{infobox}',{flags}'{summary}',{image},{number % 90},{number % 70},0,0,0")

    def collections():
        ids = itertools.count(1)
        for user in range(1, users(count) + 1):
            for subject in sorted({popular[skewed(rng, count)] for _ in range(min(COLLECTIONS_OF_USER, count))}):
                kind, rate = rng.randint(1, 5), rng.randint(0, 10)
                yield (
                    f"{next(ids)},{user},{subject},{kinds[subject - 1].number},{0 if kind == 1 else rate},{kind},0,'','',0,0,"
                    f"1600000000,0,0,0,0,'192.0.2.1','192.0.2.1',{1600000000 + user},0"
                )

    characters, persons = max(10, count * 28 // 100), max(10, count // 5)
    dump.table("chii_subjects", subjects())
    dump.table("chii_subject_fields", fields())
    dump.table("chii_episodes", episodes())
    dump.table("chii_characters", people(characters, ""))
    dump.table("chii_persons", people(persons, "0,0,0,1,0,0,0,"))
    dump.table(
        "chii_person_fields",
        (
            f"'{kind}',{number},{number % 3},{number % 5},1980,{number % 12 + 1},{number % 28 + 1}"
            for kind, total in (("prsn", persons), ("crt", characters))
            for number in range(1, total + 1, 4)
        ),
    )
    dump.table(
        "chii_subject_relations",
        (
            f"{number},{2 + place},{(number + 1 + place * place) % count + 1},0,{place}"
            for number in numbers
            for place in range(number % 4)
        ),
    )
    dump.table(
        "chii_crt_subject_index",
        (
            f"{(number * 3 + place) % characters + 1},{number},{1 + place // 2},''"
            for number in numbers
            for place in range(number % 5)
        ),
    )
    dump.table(
        "chii_crt_cast_index",
        (
            f"{(number * 3 + place) % characters + 1},{(number + place) % persons + 1},{number}"
            for number in numbers
            for place in range(number % 5)
        ),
    )
    dump.table("chii_subject_interests", collections())
    dump.table(
        "chii_members",
        (f"{user},'user{user}','User {user}','',10,1200000000,'8',0,'','',''" for user in range(1, users(count) + 1)),
    )
    dump.table("chii_usergroup", ["10,''"])
    dump.table(
        "chii_oauth_access_tokens",
        (f"{user},'token{user}','{user}','2037-01-01 00:00:00',NULL" for user in range(1, users(count) + 1)),
    )
    dump.table(
        "chii_tag_neue_index",
        (
            f"{tag},'{name}',0,{kind.number},100,1600000000,1600000000"
            for kind in KINDS
            for tag, name in zip(tag_ids[kind], tag_names[kind])
        ),
    )
    dump.table(
        "chii_tag_neue_list",
        (
            f"{tag_ids[kind][place]},0,0,{kind.number},{number},1600000000"
            for number, kind, meta in zip(numbers, kinds, wiki_tags)
            for place in meta
        ),
    )
    dump.file.close()
    requested = list(itertools.islice(filter(is_plain, popular), REQUESTED))
    with open(f"{folder}/requests.json", "w") as file:
        json.dump({"subjects": requested, "names": [names[number] for number in requested]}, file, ensure_ascii=False)
