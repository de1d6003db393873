"""Bangumi's database on a MySQL server, with few columns and rows."""

import zlib

# Numbers, then texts, of each table. The first number is the primary key, unless there is none.
TABLES = {
    "chii_subjects": (
        "subject_id subject_type_id subject_platform field_volumes field_eps subject_wish subject_collect subject_doing "
        "subject_on_hold subject_dropped subject_series subject_nsfw subject_ban",
        "subject_name subject_name_cn subject_image field_infobox field_meta_tags field_summary",
    ),
    "chii_subject_fields": (
        "field_sid field_rate_1 field_rate_2 field_rate_3 field_rate_4 field_rate_5 field_rate_6 field_rate_7 "
        "field_rate_8 field_rate_9 field_rate_10 field_rank field_redirect field_year field_mon",
        "field_tags field_date",
    ),
    "chii_characters": (
        "crt_id crt_role crt_comment crt_collects crt_ban crt_redirect crt_nsfw",
        "crt_name crt_infobox crt_summary crt_img",
    ),
    "chii_persons": (
        "prsn_id prsn_type prsn_producer prsn_mangaka prsn_artist prsn_seiyu prsn_writer prsn_illustrator prsn_actor "
        "prsn_comment prsn_collects prsn_ban prsn_redirect prsn_nsfw",
        "prsn_name prsn_infobox prsn_summary prsn_img",
    ),
    "chii_person_fields": ("prsn_id gender bloodtype birth_year birth_mon birth_day", "prsn_cat"),
    "chii_episodes": (
        "ep_id ep_subject_id ep_type ep_disc ep_comment ep_ban",
        "ep_sort ep_name ep_name_cn ep_duration ep_airdate ep_desc",
    ),
    "chii_ep_status": ("ep_stt_id ep_stt_uid ep_stt_sid ep_stt_lasttouch", "ep_stt_status"),
    "chii_subject_interests": (
        "interest_id interest_uid interest_subject_id interest_subject_type interest_rate interest_type "
        "interest_has_comment interest_ep_status interest_vol_status interest_wish_dateline interest_doing_dateline "
        "interest_collect_dateline interest_on_hold_dateline interest_dropped_dateline interest_lasttouch interest_private",
        "interest_comment interest_tag interest_create_ip interest_lasttouch_ip",
    ),
    "chii_person_collects": ("prsn_clt_id prsn_clt_mid prsn_clt_uid prsn_clt_dateline", "prsn_clt_cat"),
    "chii_crt_cast_index": ("id crt_id prsn_id subject_id", ""),
    "chii_crt_subject_index": ("id crt_id subject_id crt_type", "crt_appear_eps"),
    "chii_person_cs_index": ("id prsn_id subject_id prsn_position", "prsn_type prsn_appear_eps"),
    "chii_subject_relations": ("id rlt_subject_id rlt_related_subject_id rlt_relation_type rlt_order", ""),
    "chii_index": (
        "idx_id idx_replies idx_subject_total idx_collects idx_dateline idx_lasttouch idx_uid idx_ban",
        "idx_title idx_desc idx_stats",
    ),
    "chii_index_related": (
        "idx_rlt_id idx_rlt_cat idx_rlt_rid idx_rlt_type idx_rlt_sid idx_rlt_order idx_rlt_dateline idx_rlt_ban",
        "idx_rlt_award idx_rlt_comment",
    ),
    "chii_index_collects": ("idx_clt_id idx_clt_mid idx_clt_uid idx_clt_dateline", ""),
    "chii_members": ("uid groupid regdate new_notify", "username nickname avatar timeoffset sign email acl"),
    "chii_oauth_access_tokens": ("id user_id", "access_token expires scope"),
    "chii_usergroup": ("usr_grp_id", "usr_grp_perm"),
    "chii_rev_history": ("rev_id rev_type rev_mid rev_text_id rev_dateline rev_creator", "rev_edit_summary"),
    "chii_subject_revisions": (
        "rev_id rev_type rev_subject_id rev_type_id rev_creator rev_dateline rev_field_eps rev_platform",
        "rev_name rev_name_cn rev_field_infobox rev_field_summary rev_vote_field rev_edit_summary",
    ),
    "chii_tag_neue_index": ("tag_id tag_cat tag_type tag_results tag_dateline tag_lasttouch", "tag_name"),
    "chii_tag_neue_list": ("- tlt_tid tlt_uid tlt_cat tlt_type tlt_mid tlt_dateline", ""),
}
TEXT = "varchar(500) NOT NULL DEFAULT ''"
TYPES = {"ep_sort": "float NOT NULL DEFAULT 0"}
# A row is a table and its values, in which `+` stands for a space. An indented line continues the one before it.
ROWS = """
chii_members uid=7 username=ni nickname=Ni regdate=1000000000 groupid=10 avatar=temp timeoffset=8
chii_members uid=9 username=new nickname=New regdate=4000000000 groupid=10
chii_members uid=10 username=banned nickname=Banned regdate=1 groupid=5
chii_usergroup usr_grp_id=5 usr_grp_perm=a:1:{s:8:"user_ban";s:1:"1";}
chii_oauth_access_tokens id=1 user_id=7 access_token=token expires=2100-01-01+00:00:00
chii_oauth_access_tokens id=2 user_id=9 access_token=young expires=2100-01-01+00:00:00
chii_oauth_access_tokens id=3 user_id=7 access_token=expired expires=2000-01-01+00:00:00
chii_oauth_access_tokens id=4 user_id=7 access_token=reader expires=2100-01-01+00:00:00
  scope={"write:collection":false,"write:indices":true}
chii_oauth_access_tokens id=5 user_id=10 access_token=banned expires=2100-01-01+00:00:00
chii_subjects subject_id=7 subject_type_id=2 subject_platform=1 subject_name=a&amp;b subject_image=temp
  field_eps=3 field_infobox={{Infobox\\n|a=b\\n}}
chii_subject_fields field_sid=7 field_date=2008-04-06 field_rate_8=2 field_rate_9=1 field_rank=5 field_year=2008
  field_tags=a:1:{i:0;a:3:{s:8:"tag_name";s:3:"tag";s:6:"result";s:2:"10";s:11:"tag_results";s:3:"100";}}
chii_subjects subject_id=8 subject_type_id=1 subject_name=Book field_volumes=12
chii_subject_fields field_sid=8 field_date=0000-00-00
chii_subjects subject_id=2 subject_type_id=2 subject_name=Merged
chii_subject_fields field_sid=2 field_redirect=7
chii_subjects subject_id=3 subject_type_id=2 subject_name=Adult subject_nsfw=1
chii_subject_fields field_sid=3
chii_subjects subject_id=4 subject_type_id=2 subject_name=Locked subject_ban=2
chii_subject_relations id=1 rlt_subject_id=7 rlt_related_subject_id=8 rlt_relation_type=1
chii_subject_relations id=2 rlt_subject_id=7 rlt_related_subject_id=3 rlt_relation_type=2
chii_characters crt_id=7 crt_name=L crt_img=temp crt_role=1
chii_characters crt_id=6 crt_name=M crt_redirect=8
chii_characters crt_id=5 crt_name=N crt_nsfw=1
chii_persons prsn_id=7 prsn_name=P prsn_type=1 prsn_seiyu=1 prsn_writer=1
chii_crt_subject_index id=1 crt_id=7 subject_id=7 crt_type=1
chii_crt_cast_index id=1 crt_id=7 prsn_id=7 subject_id=7
chii_episodes ep_id=1 ep_subject_id=7 ep_sort=13 ep_duration=1:02:3
chii_episodes ep_id=2 ep_subject_id=7 ep_sort=14.5 ep_duration=24m
chii_episodes ep_id=3 ep_subject_id=7 ep_sort=1 ep_type=1
chii_index idx_id=7 idx_uid=7 idx_title=Open
chii_index idx_id=8 idx_uid=7 idx_title=Private idx_ban=2
chii_index idx_id=9 idx_uid=7 idx_title=Deleted idx_ban=1
chii_rev_history rev_id=348475 rev_type=3 rev_mid=9 rev_text_id=1 rev_creator=7 rev_dateline=1
chii_subject_revisions rev_id=665556 rev_type=1 rev_subject_id=26 rev_creator=7 rev_name=S
"""
REVISION = 'a:1:{i:348475;a:3:{s:9:"prsn_name";s:1:"P";s:5:"extra";a:0:{}s:10:"profession";a:1:{s:5:"seiyu";s:1:"1";}}}'


def create_tables(cursor):
    for table, (numbers, texts) in TABLES.items():
        numbers = numbers.split()
        columns = [f"{name} bigint NOT NULL DEFAULT 0" for name in numbers[1:]]
        columns += [f"{name} {TYPES.get(name, TEXT)}" for name in texts.split()]
        key = [] if numbers[0] == "-" else [f"{numbers[0]} bigint PRIMARY KEY AUTO_INCREMENT"]
        cursor.execute(f"CREATE TABLE {table} ({', '.join(key + columns)})")
    cursor.execute("CREATE TABLE chii_rev_text (rev_text_id int PRIMARY KEY, rev_text blob)")
    for line in ROWS.strip().replace("\n  ", " ").splitlines():
        table, *values = line.split(" ")
        pairs = [value.split("=", 1) for value in values]
        names, texts = [pair[0] for pair in pairs], [pair[1].replace("+", " ").replace("\\n", "\n") for pair in pairs]
        cursor.execute(f"INSERT INTO {table} ({', '.join(names)}) VALUES ({', '.join(['%s'] * len(texts))})", texts)
    compressor = zlib.compressobj(wbits=-15)
    cursor.execute("INSERT INTO chii_rev_text VALUES (1, %s)", (compressor.compress(REVISION.encode()) + compressor.flush(),))


class Database:
    """The database `bangumi` of a server. It is empty at first."""

    def __init__(self, mysql):
        self.mysql, self.url = mysql, mysql.url("bangumi")
        mysql.sql("DROP DATABASE IF EXISTS bangumi", "CREATE DATABASE bangumi CHARACTER SET utf8mb4")

    def fill(self):
        with self.mysql.connect("bangumi") as connection, connection.cursor() as cursor:
            create_tables(cursor)
        return self

    def sql(self, *statements):
        return self.mysql.sql(*statements, database="bangumi")

    def load(self, dump):
        self.mysql.load(dump, "bangumi")

    def dump(self):
        return self.mysql.dump("bangumi")
