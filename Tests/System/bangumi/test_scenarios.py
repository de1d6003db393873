"""Bangumi's API, line by line of the original's tests: each scenario has their words and numbers, and its requests.

Usage: catalogue_scenarios.py PROGRAM [--sample DUMP...]

The database has made-up rows, from catalogue_rows.py. With --sample it is Bangumi's sample database, from the given dumps, and the
scenarios are those for it, with its numbers.
"""

import argparse
import json
import os
import shutil
import sys
import tempfile
import time

from catalogue_rows import DURATIONS, INFOBOXES, SUMMARY, write_database, write_users
from catalogue_rules import ERRORS, PARAMETERS
from catalogue_steps import (
    AVATARS, IMAGES, MISSING, MONO_IMAGES, MONO_LISTS, NO_IMAGE, SUBJECT_IMAGES, SUBJECT_LISTS, Any, Engine, World, all_of, delete, difference, error, exact,
    get, ids,
    images, page, patch, post, put, request, stored, timeline, unchanged)

DISABLED_WORD = "test_content"


# The original's tests of requests. Tokens have the names of their users.

# Of a user and a subject.
INTEREST = (
    "SELECT interest_type, interest_rate, interest_private, interest_tag, interest_comment, interest_lasttouch_ip FROM chii_subject_interests "
    "WHERE interest_uid = {} AND interest_subject_id = {}")
STATES = "SELECT ep_stt_status FROM chii_ep_status WHERE ep_stt_uid = {} AND ep_stt_sid = 8"
CHANGE = {"comment": "1 test_content 2", "type": 2, "private": True, "rate": 8, "tags": ["qq", "vv"]}
BAD_IDS = ["abc", "123_", "s123", "_123", "_abc", "_"]
BAD_CHANGES = [{"rate": 11}, {"type": 0}, {"tags": "vv qq"}, {"comment": "x" * 1000}]


def refused_changes(method):
    return [request(method, f"users/-/collections/{value}", 400, body=CHANGE, token="u") for value in BAD_IDS] + [
        request(method, "users/-/collections/8", 400, body=body, token="u") for body in BAD_CHANGES]


def states(user, *expected):
    """The stored states of episodes: their ids and types."""
    def step(world):
        rows = world.sql(STATES.format(user))
        found = {int(key): (value["eid"], value["type"]) for key, value in json.loads(rows[0][0] if rows else "{}").items()}
        return [] if found == {number: (str(number), kind) for number, kind in expected} else [f"the states of episodes: expected {expected}, found {found}"]
    return step


REQUESTS = {
    "Characters and persons": [
        ("GET /v0/characters/7, row {id 7}: 200, id 7", get("characters/7", 200, {"id": 7})),
        ("A row with redirect 8: 302, Location /v0/characters/8", get("characters/6", 302, "/v0/characters/8")),
        ("An NSFW row, token of an account registered 2001-09-09: 200; others: 404",
         get("characters/5", 200, {"id": 5, "nsfw": True}, token="ni"), get("characters/5", 404), get("characters/5", 404, token="young")),
        ("/v0/characters/7/image?type=large|grid|medium|small, image `temp`: 302 to its URL", *images("characters/7", MONO_IMAGES)),
        ("/v0/characters/4/image of a character without image: 302 to the default image", get("characters/4/image?type=large", 302, NO_IMAGE)),
        ("/v0/characters/7/image without type: 400", get("characters/7/image", 400)),
        ("GET /v0/persons/7: 200", get("persons/7", 200, {"id": 7})),
        ("/v0/persons/1/image?type=large|grid|medium|small: 302 to its URL; person 3 without image: default image; without type: 400",
         *images("persons/1", MONO_IMAGES), get("persons/3/image?type=small", 302, NO_IMAGE), get("persons/1/image", 400)),
    ],
    "Subjects": [
        ("GET /v0/subjects/7: 200, id 7, with the number of its episodes and its tags",
         get("subjects/7", 200, {"id": 7, "total_episodes": 0, "tags": [{"name": "tag"}]}),
         get("subjects/8", 200, {"total_episodes": 20, "meta_tags": ["TV"]})),
        ("Redirect 2: 302, Location /v0/subjects/2", get("subjects/5", 302, "/v0/subjects/2")),
        ("An NSFW subject with the token of an old account: 200; anonymous, with the filter nsfw=false: 404; a missing row: 404",
         get("subjects/16", 200, {"id": 16, "nsfw": True}, token="ni"), get("subjects/16", 404, error(MISSING, "Not Found")), get("subjects/99", 404)),
        ("/v0/subjects/0, /-1, /a: 400", *all_of("subjects/{}", ["0", "-1", "a"], 400)),
        ("/v0/subjects/7/image?type=small|grid|large|medium|common: 302 to its URL; no image: default image; no type: 400",
         *images("subjects/7", SUBJECT_IMAGES), get("subjects/1/image?type=common", 302, NO_IMAGE), get("subjects/7/image", 400)),
        ("/v0/subjects/7/subjects with a relation to subject 1: 200, one item, id 1; the lookup has nsfw=false for anonymous",
         get("subjects/7/subjects", 200, [{"id": 1}]), get("subjects/7/subjects", 200, [{"id": 16, "relation": "原声集"}, {"id": 1}], token="ni")),
        ("A tag {name tag, count 10, total 100} is {name, count, total_count} in full and slim subjects; there is no member total_cont",
         get("subjects/7", 200, {"tags": Any(lambda tags: tags == [{"name": "tag", "count": 10, "total_count": 100}], "total_count 100")}),
         get("users/ni/collections/7", 200,
            {"subject": {"tags": Any(lambda tags: tags == [{"name": "tag", "count": 10, "total_count": 100}], "total_count 100")}}, token="ni")),
    ],
    "Episodes and revisions": [
        ("GET /v0/episodes/7 with subject 3: 200, id 7", get("episodes/7", 200, {"id": 7, "subject_id": 3})),
        ("/v0/revisions/persons?person_id=9: limit 30, offset 0, 200, first id 348475",
         get("revisions/persons?person_id=9", 200, {"limit": 30, "offset": 0, "total": 31, "data": [{"id": 348475 - number} for number in range(30)]})),
        ("/v0/revisions/persons, person_id -1, a, 0: 400", *all_of("revisions/persons?person_id={}", ["-1", "a", "0"], 400)),
        ("GET /v0/revisions/persons/348475: 200", get("revisions/persons/348475", 200, {"id": 348475, "type": 3})),
        ("/v0/revisions/subjects, subject_id 26, revision 665556: the same, with its 400s", get("revisions/subjects?subject_id=26", 200, {
            "limit": 30, "offset": 0, "data": [{"id": 665556 - number} for number in range(30)]}),
         *all_of("revisions/subjects?subject_id={}", ["-1", "a", "0"], 400), get("revisions/subjects/665556", 200, {"id": 665556})),
        ("/v0/revisions/characters, character_id 20, revision 307134: the same, with its 400s; GET 1269825: 200",
         get("revisions/characters?character_id=20", 200, {
            "limit": 30, "offset": 0, "data": [{"id": 307134 - number} for number in range(30)]}),
         *all_of("revisions/characters?character_id={}", ["-1", "a", "0"], 400), get("revisions/characters/1269825", 200, {"id": 1269825})),
        ("The kinds by rev_type: persons 3,8,9,15,16; characters 2,4,7,13,14; episodes 18,181,182,183,184,185", *(
            get(f"revisions/{kind}s?{kind}_id=30", 200, {"data": [{"type": number} for number in reversed(types)]})
            for kind, types in {"person": [3, 8, 9, 15, 16], "character": [2, 4, 7, 13, 14], "episode": [18, 181, 182, 183, 184, 185]}.items())),
        ("A revision whose text is missing: 404; a text that cannot be decoded: empty data", get("revisions/persons/601", 404),
         get("revisions/persons/600", 200, {"data": {}})),
    ],
    "Users": [
        ("GET /v0/me, token of uid 7: 200, id 7", get("me", 200, {"id": 7}, token="u")),
        ("GET /v0/users/u: 200; unknown: 404", get("users/u", 200, {"id": 7, "username": "u"}),
         get("users/x", 404, error('can\'t find user with username "x"'))),
        ("Avatar large, medium, small: 302, large of `temp` is https://lain.bgm.tv/pic/user/l/temp; no type: 400", *images("users/u", AVATARS, "avatar"),
         get("users/u/avatar", 400)),
    ],
    "Collections": [
        ("GET /v0/users/ni/collections?limit=10: 200, one item, subject_id 9, subject.name `v`",
         get("users/ni/collections?limit=10", 200, {"total": 1, "limit": 10, "data": [{"subject_id": 9, "subject": {"name": "v"}}]})),
        ("GET /v0/users/ni/collections/9: 200", get("users/ni/collections/9", 200, {"subject_id": 9})),
        ("A private row, seen by another uid: 404", get("users/ni/collections/7", 404, token="u"), get("users/ni/collections/7", 404),
         get("users/ni/collections/7", 200, token="ni")),
        ("Collected persons and characters: the list with limit 10 and a single item, 200, id 9, name `v`",
         *(step for kind in ("persons", "characters") for step in (
            get(f"users/ni/collections/-/{kind}?limit=10", 200, {"total": 1, "limit": 10, "data": [{"id": 9, "name": "v"}]}),
            get(f"users/ni/collections/-/{kind}/9", 200, {"id": 9, "name": "v"})))),
        ("GET /v0/users/-/collections/-/episodes/1 without a stored state: 200",
         get("users/-/collections/-/episodes/1", 200, {"type": 0, "updated_at": 0, "episode": {"id": 1}}, token="u")),
        ("GET /v0/users/-/collections/8/episodes: 200, total 20",
         get("users/-/collections/8/episodes", 200, {"total": 20, "data": Any(lambda data: len(data) == 20)}, token="u")),
        ("PATCH /v0/users/-/collections/8 with comment `1 test_content 2` (a disabled word), type 2, private true, rate 8, tags qq, vv: 204; stored are "
         "privacy 1, the comment unchanged, the tags, rate 8 and the client's address 0.0.0.0",
         patch("users/-/collections/8", CHANGE, token="u", Cf_Connecting_Ip="0.0.0.0"), stored(INTEREST.format(7, 8), "2 8 1 qq vv 1 test_content 2 0.0.0.0")),
        ("PATCH with type 2: the timeline is called once; not for a private collection",
         timeline(["subject"], patch("users/-/collections/8", {"comment": "", "tags": [], "private": False}, token="u"),
            patch("users/-/collections/8", {"type": 2}, token="u")),
         timeline([], patch("users/-/collections/8", {"type": 2, "private": True}, token="u"))),
        ("PATCH when not collected: 404, and the timeline is not called",
         timeline([], patch("users/-/collections/3", CHANGE, 404, error("subject not collected"), token="u"))),
        ("PATCH with the ids abc, 123_, s123, _123, _abc, _: 400; rate 11, type 0, tags as text, a comment of 1000 characters: 400 each",
         *refused_changes("PATCH")),
        ("POST of the same body: 202, the same stored values",
         post("users/-/collections/8", CHANGE, 202, token="writer", Cf_Connecting_Ip="0.0.0.0"),
         stored(INTEREST.format(8, 8), "2 8 1 qq vv 1 test_content 2 0.0.0.0")),
        ("POST {type 3, comment}: no tags, type doing; then {type 2}: type done, the comment is kept; then {tags}: the tags are set",
         post("users/-/collections/3", {"type": 3, "comment": "c"}, 202, token="writer"), stored(INTEREST.format(8, 3), "3 0 0  c 127.0.0.1"),
         post("users/-/collections/3", {"type": 2}, 202, token="writer"), stored(INTEREST.format(8, 3), "2 0 0  c 127.0.0.1"),
         post("users/-/collections/3", {"tags": ["vv", "qq"]}, 202, token="writer"), stored(INTEREST.format(8, 3), "2 0 0 qq vv c 127.0.0.1")),
        ("POST with the ids abc, 123_, s123, _123, _abc, _, and with rate 11, type 0, tags as text, a comment of 1000 characters: 400",
         *refused_changes("POST")),
        ("PATCH /v0/users/-/collections/8/episodes {episode_id [1,2,3], type 2} with episodes 1-4: 204, stored are exactly 1,2,3 with type 2",
         patch("users/-/collections/8/episodes", {"episode_id": [1, 2, 3], "type": 2}, token="u"), states(7, (1, 2), (2, 2), (3, 2))),
        ("PUT /v0/users/-/collections/-/episodes/10 {type 2}: 204, stored is 10", put("users/-/collections/-/episodes/10", {"type": 2}, 204, token="writer"),
         states(8, (10, 2))),
        ("Type of an episode in JSON: 1 and 3 are accepted, 4 is refused", *(
            put("users/-/collections/-/episodes/10", {"type": kind}, status, token="writer") for kind, status in ((1, 204), (3, 204), (4, 400)))),
        ("Type of a subject's collection in JSON: 1 and 3 are accepted, 0 is refused", *(
            patch("users/-/collections/3", {"type": kind}, status, token="writer") for kind, status in ((1, 204), (3, 204), (0, 400)))),
    ],
    "Indices": [
        ("Collect 233: 200; uncollect 322: 200; collect a private index of another user: 404", post("indices/233/collect", token="ni"),
         stored("SELECT idx_clt_uid FROM chii_index_collects WHERE idx_clt_mid = 233", "1"), delete("indices/322/collect", token="ni"),
         post("indices/8/collect", None, 404, token="ni")),
        ("GET 7: 200; one with an NSFW subject, for anonymous: 404", get("indices/7", 200, {"id": 7, "nsfw": False}), get("indices/10", 404),
         get("indices/10", 200, {"nsfw": True}, token="u")),
        ("GET a private index: 200 for its creator, 404 for others; a deleted one: 404",
         get("indices/8", 200, {"id": 8}, token="u"), get("indices/8", 404, token="ni"), get("indices/8", 404), get("indices/9", 404, token="u")),
        ("POST: 401 with an unknown token, 200 with a valid one",
         post("indices", {"title": "t", "description": "d"}, 401, token="unknown"), post("indices", {"title": "t", "description": "d"}, 200,
            {"title": "t", "desc": "d"}, token="u")),
        ("PUT: 401 for others than the creator, 200 for the creator; no body and content type: 415; {}: 400; a missing index: 404",
         put("indices/7", {"title": "t"}, 401, error("you are not the creator of this index"), token="ni"), put("indices/7", {"title": "t"}, token="u"),
         put("indices/7", None, 415, token="u"), put("indices/7", {}, 400, error("request data is empty"), token="u"),
         put("indices/99", {"title": "t"}, 404, token="u")),
        (r"Control characters \u0001 and \u0000 in a title or comment: 400", *(step for text in ("a\u0001", "\u0000b") for step in (
            post("indices", {"title": text, "description": ""}, 400, token="u"), post("indices/7/subjects", {"subject_id": 5, "sort": 1, "comment": text}, 400,
                token="u"),
            put("indices/7", {"title": text}, 400, token="u"), put("indices/7/subjects/1", {"sort": 1, "comment": text}, 400, token="u")))),
        ("Add subject {5, 48, `test123`}: 200 for the creator, 401 for others; to edit and to delete likewise",
         post("indices/7/subjects", {"subject_id": 5, "sort": 48, "comment": "test123"}, 401, token="ni"),
         post("indices/7/subjects", {"subject_id": 5, "sort": 48, "comment": "test123"}, 200, {"id": 5, "comment": "test123"}, token="u"),
         stored("SELECT idx_rlt_order, idx_rlt_comment FROM chii_index_related WHERE idx_rlt_rid = 7 AND idx_rlt_sid = 5", "48 test123"),
         put("indices/7/subjects/5", {"sort": 49, "comment": "new"}, 401, token="ni"), put("indices/7/subjects/5", {"sort": 49, "comment": "new"}, token="u"),
         delete("indices/7/subjects/5", 401, token="ni"), delete("indices/7/subjects/5", token="u"),
         stored("SELECT idx_rlt_order, idx_rlt_comment, idx_rlt_ban FROM chii_index_related WHERE idx_rlt_rid = 7 AND idx_rlt_sid = 5", "49 new 1")),
    ],
    "Server and rules": [
        ("A bad request: 400 with its description", get("subjects?type=4&sort=mm", 400, error("unknown sort: mm", "Bad Request"))),
        ("Scopes: anonymous must log in (401); an empty set is forbidden (403); the right scope and a legacy token pass", *(
            patch("users/-/collections/3", {"private": False}, status, error(text) if text else None, token=token) for token, status, text in (
                (None, 401, "this API need authorization"), ("none", 403, "insufficient token scope"), ("collection", 204, None), ("legacy", 204, None)))),
    ],
    "Access tokens and permissions": [
        ("Registered 2006 and logged in: NSFW is allowed; uid 0: not", get("subjects/16", 200, token="u"), get("subjects/16", 404),
         get("subjects/16", 401, token="nobody")),
        ("NSFW is allowed 60 days after the registration", get("subjects/16", 200, token="old"), get("subjects/16", 404, token="young")),
        ("A scope map with write:collection true allows it, and not write:indices; a legacy one, and none, allow all", *(
            step for token, collection, indices in (("collection", 204, 403), ("legacy", 204, 200), ("writer", 204, 200)) for step in (
                post("characters/1/collect", None, collection, token=token), post("indices", {"title": "t", "description": ""}, indices, token=token)))),
        ('Scope text: NULL and an empty one are legacy; {"write:collection":true,"write:indices":false} has these values; ["write:collection"] is empty',
         *(post("persons/1/collect", None, status, token=token) for token, status in (("writer", 204), ("legacy", 204), ("collection", 204), ("list", 403),
            ("malformed", 403)))),
        ("Permission text with user_wiki_apply and report: nothing else, such as user_ban, is true", post("users/-/collections/12", {"type": 1}, 202,
            token="u")),
        ("user_ban of the group or of the user: 403; a muted user may change collections", *(
            post("users/-/collections/12", {"type": 1}, status, token=token) for token, status in (("banned", 403), ("banned-alone", 403), ("muted", 202)))),
        ("An unknown token, one in upper case, a_expired_token: not found; a_development_access_token: uid 382951",
         *(get("me", 401, error("access token has been expired or doesn't exist"), token=token) for token in (
             "unknown", "A_DEVELOPMENT_ACCESS_TOKEN", "a_expired_token", "without-member")),
             get("me", 200, {"id": 382951}, token="a_development_access_token")),
        ("Numbers of groups: 4 muted, 5 banned, 10 user, 11 wiki editor", *(get(f"users/{name}", 200, {"user_group": group}) for name, group in (
            ("muted", 4), ("banned", 5), ("ni", 10), ("u", 11)))),
    ],
}


# Searches on the server's own index: filter, sort, expected ids. All are by a user who may see NSFW entries.

def search(filter, *expected, sort="", keyword="", kind="subjects", token="ni", status=200):
    return post(f"search/{kind}", {"keyword": keyword, "filter": filter, "sort": sort}, status, ids(*expected) if status == 200 else None, token=token)


def invalid(filter, text):
    return post("search/subjects", {"filter": filter}, 400, error(text, "Bad Request"))


NUMBER, FRACTION = r'should be in the format of "^(>|<|>=|<=|=) *\d+$"', r'should be in the format of "^(>|<|>=|<=|=) *\d+(\.\d)?$"'
SEARCHES = {
    "Search": [
        ("The attributes date, meta_tag, rating_count, score, rank, type, nsfw and tag are filterable",
         search({"air_date": ["2008-04-06"]}, 8), search({"meta_tags": ["m1", "m2"]}, 9), search({"rating_count": [">=3"], "type": [2, 4]}, 7, 8),
         search({"rating": [">8.2"], "type": [2]}, 8), search({"rank": ["=1"]}, 16), search({"type": [6]}, 24), search({"nsfw": False, "rank": ["=1"]}),
         search({"tag": ["tag"]}, 7)),
        ("A date value: none is 0, which matches no filter; 2008-01-20 is 20080120; 2108-06-20 is 21080620; 2108-06-0 is refused",
         search({"air_date": [">=0000-00-00", "<2008-01-21"]}, 13), search({"air_date": [">2108-06-19"]}, 24),
         invalid({"air_date": ["2108-06-0"]}, 'invalid date filter: "2108-06-0", date should be in the format of "YYYY-MM-DD"')),
        ("Lists: type by OR; tag, meta_tags, air_date, rating, rating_count and rank by AND", search({"type": [6, 4], "rank": [">0"]}, 7),
         search({"tag": ["a", "b"]}, 2),
         search({"tag": ["a", "tag"]}), search({"air_date": [">=2008-01-20", "<2008-03-01"]}, 6, 13), search({"rank": [">2", "<=4"]}, 17, 22)),
        ("Anonymous users always have nsfw = false; true and null are no restriction", search({"nsfw": True, "rank": ["=1"]}, token=None),
         search({"nsfw": True, "rank": ["=1"]}, 16),
         search({"nsfw": None, "rank": ["=1"]}, 16), search({}, 7, kind="characters", keyword="character 7", token=None),
         search({"nsfw": True}, 5, kind="characters"),
         search({"nsfw": True}, kind="characters", keyword="hidden", token=None)),
        ("sort: rank ascending, score and heat descending, other words 400", search({"rank": [">0", "<5"]}, 16, 23, 17, 22, sort="rank"),
         search({"rank": ["=1"]}, 16, sort="score"),
         search({"rank": ["=1"]}, 16, sort="heat"), search({"rank": ["=1"]}, 16, sort="match"),
         post("search/subjects", {"sort": "x"}, 400, error("sort not supported"))),
        ("career: by AND", search({"career": ["seiyu", "actor"]}, 7, kind="persons"), search({"career": ["x"]}, kind="persons")),
        ("Names and aliases are searched: 中文名, 简体中文名, 别名", *(search({}, 10, kind="characters", keyword=word) for word in ("tenth", "中文", "简体", "alias"))),
        ("A merged subject, and those with subject_ban 1 or 2, are not found", search({}, keyword="merged"), search({}, keyword="locked")),
        ("Malformed filters: 400 with the format", invalid({"rank": ["5"]}, f'invalid rank filter: "5", {NUMBER}'),
         invalid({"rank": [">x"]}, f'invalid rank filter: ">x", {NUMBER}'),
         invalid({"rating": [">8.25"]}, f'invalid score filter: ">8.25", {FRACTION}'),
         invalid({"rating_count": ["=>1"]}, f'invalid rating_count filter: "=>1", {NUMBER}'),
         invalid({"air_date": [">=2008"]}, 'invalid date filter: ">=2008", date should be in the format of ">= YYYY-MM-DD"'),
         invalid({"air_date": ["=2008-01-01"]}, 'invalid date filter: "=2008-01-01", date should be in the format of "YYYY-MM-DD"'),
         invalid({"rank": ["x"], "air_date": ["y"]}, 'invalid date filter: "y", date should be in the format of "YYYY-MM-DD"')),
        ("A body that is no JSON, or has another type: 400 JSON Error; unknown members are ignored", *(
            post("search/subjects", body, 400, {"title": "JSON Error"}) for body in ("{", {"keyword": 1}, {"filter": []}, {"filter": {"type": [256]}},
                {"filter": {"tag": "a"}})),
         post("search/subjects", {"x": 1, "filter": {"y": 2}}), post("search/subjects", {}, Content_Type="text/plain")),
        ("The limit: 10, larger ones than 20 become 20, 0 is refused before the body", post("search/subjects", {}, 200, {"limit": 10}),
         post("search/subjects?limit=100", {}, 200, {"limit": 20}),
         post("search/subjects?limit=0", "{", 400, error("limit should be greater than zero"))),
        ("Search results have the member image, and total_episodes as eps", post("search/subjects", {"keyword": "a&b"}, 200, {
            "total": 1, "data": [{"id": 7, "image": f"{IMAGES}/pic/cover/l/temp", "total_episodes": 3, "eps": 3}]})),
    ],
}


# The store, with the numbers of Bangumi's sample database. Users and tokens are from write_users.

def store(is_sample):
    """Scenarios for both databases. Only names and texts differ."""
    def pick(made_up, sample):
        return sample if is_sample else made_up

    browse = lambda query, expected: get(f"subjects?{query}", 200, expected, token="tester")
    same_rows = "SELECT * FROM chii_subject_interests WHERE interest_uid <> 900001 OR interest_subject_id <> 8 ORDER BY interest_id"
    collection = "users/-/collections/8"
    now = int(time.time()) - 1
    # The times of the types wish, done, doing, on hold and dropped: whether they are now.
    dates = ", ".join(f"interest_{name}_dateline >= {now}" for name in ("wish", "collect", "doing", "on_hold", "dropped"))
    dates = f"SELECT interest_type, interest_rate, {dates} FROM chii_subject_interests WHERE interest_uid = 900001 AND interest_subject_id = 8"
    return {
        "Store": [
            ("Subject 1 and 16 are found, and by ids 1 and 2; 16 with nsfw=false is not", *all_of("subjects/{}", (1, 2), 200),
             get("subjects/16", 200, {"id": 16}, token="tester"), get("subjects/16", 404)),
            ("Character 1 is related to subject 8", get("characters/1/subjects", 200, Any(lambda found: 8 in [item["id"] for item in found], "a list with 8"))),
            ("Browse type 2, limit 30: 30 rows, no redirects",
             browse("type=2&limit=30", {"data": [{"type": 2, "id": Any(lambda number: number not in pick((5,), (3, 3625)))}] * 30})),
            ("Browse type 1, cat 1003: 2", browse("type=1&cat=1003", {"total": 2})),
            ("Browse type 2, year 2008: 4", browse("type=2&year=2008", {"total": 4})),
            ("Browse type 3, sort rank: 7, ranks not zero and ascending", browse("type=3&sort=rank", Any(
                lambda found: found["total"] == 7 and 0 < found["data"][0]["rating"]["rank"] and
                [item["rating"]["rank"] for item in found["data"]] == sorted(item["rating"]["rank"] for item in found["data"]), "7 ascending ranks"))),
            ("Browse type 4, platform PS3, sort date: 7, 6, 13", browse("type=4&platform=PS3&sort=date", page(7, 6, 13))),
            ("field_tags: each tag has a name and a count above 0", *(browse(f"type={kind}&limit=100", Any(
                lambda found: all(tag["name"] and tag["count"] > 0 for item in found["data"] for tag in item["tags"]), "tags with names and counts"))
                for kind in (1, 2, 3, 4, 6))),
            ("Character 1 is found, 10000 is not", get("characters/1", 200, {"id": 1}), get("characters/10000", 404)),
            ("Person 1 has a list of 272 casts", get("persons/1/characters", 200, Any(lambda found: len(found) == 272, "272 casts"))),
            ("Subject 8 has the characters 1, 2, 3, all of kind 1 (主角)",
             get("subjects/8/characters", 200, [{"id": number, "relation": "主角"} for number in (1, 2, 3)])),
            ("The pairs (1,8), (1,793), (1,32214) of characters and subjects are found, (1,9) is not",
             stored("SELECT subject_id FROM chii_crt_subject_index WHERE crt_id = 1 AND subject_id IN (8, 793, 32214, 9) ORDER BY 1", "8", "793", "32214")),
            ("Names and infoboxes are unescaped",
             get(*pick(("characters/1", 200, {"name": "<L>", "infobox": [{"value": "&"}]}),
                ("subjects/333707", 200, {"name": "Love, Death & Robots Volume 3"})))),
            ("The persons of subject 4 all have a position", get("subjects/4/persons", 200, [{"relation": Any(bool, "a position")}] * 2),
             stored("SELECT prsn_id, prsn_position > 0 FROM chii_person_cs_index WHERE subject_id = 4 ORDER BY 1", "1 1", "2 1")),
            ("Subject 253 has 31 episodes: main 26, special 1, opening 1, ending 3, trailer 0; sorted",
             get("episodes?subject_id=253", 200, {"total": 31, "data": Any(
                lambda found: [(item["disc"], item["type"], item["sort"]) for item in found] == sorted((item["disc"], item["type"], item["sort"])
                    for item in found), "sorted episodes")}),
             *(get(f"episodes?subject_id=253&type={kind}", 200, {"total": total}) for kind, total in enumerate((26, 1, 1, 3, 0)))),
            ("The limits 10, 22, 30, 100 give 10, 22, 30, 31 episodes; -1 and 0 are refused", *(
                get(f"episodes?subject_id=253&limit={limit}", 200, {"data": [{}] * count}) for limit, count in ((10, 10), (22, 22), (30, 30), (100, 31))),
             *all_of("episodes?subject_id=253&limit={}", (-1, 0), 400)),
            ("Episode 2: airdate 2008-07-12, its names, 24m, ep 14, sort 14, subject 8, comment 11", get("episodes/2", 200, {
                "airdate": "2008-07-12", "name": pick("Second", "ギアス 狩り"), "name_cn": pick("第二", "Geass 狩猎"), "duration": "24m", "ep": 14, "sort": 14,
                "subject_id": 8, "comment": 11})),
            ("Revision 348475 of a person has the person's name",
             get("revisions/persons/348475", 200, {"data": {"348475": {"prsn_name": pick("Revised", "森岡浩之")}}})),
            ("The list of person 9 starts with creator 181882", get("revisions/persons?person_id=9", 200, {"data": Any(
                lambda found: found[0]["creator"]["username"] == pick("editor", "181882"), "creator 181882")})),
            ("Revision 1053564 of a character has its name; the list of character 3 starts with 1062064", get("revisions/characters/1053564", 200, {
                "data": {"1053564": {"name": pick("C. Revised", "C.C.")}}}),
             get("revisions/characters?character_id=3", 200, {"data": Any(lambda found: found[0]["id"] == 1062064, "first 1062064")})),
            ("Revision 718391 of a subject has its name; the first creator of subject 26 is 181882; 888888 is not found",
             get("revisions/subjects/718391", 200, {"data": {"name": pick("Revised", "第一次的親密接觸")}}),
             get("revisions/subjects?subject_id=26", 200,
                {"data": Any(lambda found: found[0]["creator"]["username"] == pick("editor", "181882"), "creator 181882")}),
             get("revisions/subjects/888888", 404), get("revisions/persons/888888", 404)),
            ("User 382951 by id and by name, avatar 000/38/29/382951.jpg?r=1571167246; an unknown one is not found; ids 1 and 382951 are both found",
             get("users/382951", 200, {"id": 382951, "avatar": {"large": f"{IMAGES}/pic/user/l/000/38/29/382951.jpg?r=1571167246"}}),
             get("me", 200, {"id": 382951, "time_offset": 8}, token="a_development_access_token"), get("users/unknown", 404),
             stored("SELECT uid FROM chii_members WHERE uid IN (1, 382951) ORDER BY 1", "1", "382951")),
            ("Index 15045: creator 14127, not NSFW, 20 rows at limit 20",
             get("indices/15045", 200, {"creator": {"username": pick("creator", "14127")}, "nsfw": False}),
             get("indices/15045/subjects?limit=20", 200, {"data": [{}] * 20})),
            ("An index is created and updated (title, desc); its total is 10, then 9 after a delete; each subject keeps its comment", index_changes),
            ("An index that is deleted or missing is not found, and its subjects are refused", *(step for number in pick((9, 99999), (99999,)) for step in (
                get(f"indices/{number}", 404), get(f"indices/{number}/subjects", 404),
                post(f"indices/{number}/subjects", {"subject_id": 8, "sort": 1, "comment": ""}, 404, token=pick("u", "tester")),
                delete(f"indices/{number}/subjects/8", 404, token=pick("u", "tester"))))),
            ("A new collection has the doing time now; a change to dropped sets the dropped time only; wish forces rate 0; others' rows stay",
             unchanged(same_rows, post(collection, {"rate": 7}, 202, token="tester"), stored(dates, "3 7 0 0 1 0 0"),
                patch(collection, {"type": 5}, token="tester"), stored(dates, "5 7 0 0 1 0 1"),
                patch(collection, {"type": 1, "rate": 9}, token="tester"), stored(dates, "1 0 1 0 1 0 1"))),
            ("Three tags appear in field_tags", patch("users/-/collections/8", {"tags": ["t1", "t2", "t3"]}, token="tester"),
             get("subjects/8", 200, {"tags": Any(
                lambda found: {"t1", "t2", "t3"} <= {tag["name"] for tag in found}, "t1, t2, t3")}),
             stored("SELECT tag_name FROM chii_tag_neue_list JOIN chii_tag_neue_index ON tag_id = tlt_tid WHERE tlt_uid = 900001 ORDER BY 1", "t1", "t2",
                "t3")),
            ("The list has 7 collections, of which by subject type 2 games, 5 anime, 0 books", *(
                post(f"users/-/collections/{number}", {"type": 2}, 202, token="other") for number in (8, 12, 253, 265, 793, 4, 6)), *(
                    get(f"users/other/collections?subject_type={kind}", 200, {"total": total}) for kind, total in (("", 7), (4, 2), (2, 5), (1, 0)))),
            ("The state of an episode is created, updated and removed", *(step for kind, count in ((2, 1), (3, 1), (0, 0)) for step in (
                put("users/-/collections/-/episodes/2", {"type": kind}, 204, token="other"), get("users/-/collections/-/episodes/2", 200, {"type": kind},
                    token="other"),
                stored("SELECT interest_ep_status FROM chii_subject_interests WHERE interest_uid = 900002 AND interest_subject_id = 8", str(count)),
                states(900002, *(((2, kind),) if kind else ()))))),
            ("Collecting a person: its collects +1, then -1", collects),
        ],
    }


def collects(world):
    count = lambda: world.sql("SELECT prsn_collects FROM chii_persons WHERE prsn_id = 1")[0][0]
    numbers, texts = [count()], []
    for method in ("POST", "DELETE"):
        texts += request(method, "persons/1/collect", 204, token="tester")(world)
        numbers.append(count())
    return texts + ([] if numbers == [numbers[0], numbers[0] + 1, numbers[0]] else [f"prsn_collects: expected +1 and -1, found {numbers}"])


def index_changes(world):
    _, _, created = world.client("POST", "/v0/indices", {"title": "t", "description": "d"}, token="tester")
    path = f"indices/{created['id']}"
    numbers = [1, 4, 6, 7, 8, 12, 13, 253, 265, 793]
    steps = [put(path, {"title": "t2", "description": "d2"}, token="tester"), get(path, 200, {"title": "t2", "desc": "d2", "creator": {"username": "tester"}})]
    steps += [post(f"{path}/subjects", {"subject_id": number, "sort": number, "comment": f"c{number}"}, token="tester") for number in numbers]
    steps += [get(path, 200, {"total": 10}), get(f"{path}/subjects", 200, {"data": [{"id": number, "comment": f"c{number}"} for number in numbers]})]
    steps += [delete(f"{path}/subjects/8", token="tester"), get(path, 200, {"total": 9}), get(f"{path}/subjects", 200, {"total": 9})]
    return [text for step in steps for text in step(world)]


# Small functions, as responses show them.

TEXTS = {
    "Small functions": [
        ("A text is cut by code points, of which an emoji is one; one that is shorter stays",
         get("users/ni/collections/9", 200, {"subject": {"short_summary": SUMMARY[:120]}}),
         get("users/ni/collections/7", 200, {"subject": {"short_summary": "短"}}, token="ni")),
        ("Splitting drops empty parts; an empty text has none", get("users/ni/collections/9", 200, {"tags": ["a", "b"]}),
         get("users/ni/collections/7", 200, {"tags": []}, token="ni")),
        ("Printable: `0123456789abcdEfg\\t、\\n 汉字`, CRLF and emoji; not U+202C and U+202D", *(
            patch("users/-/collections/3", {"comment": text}, status, token="writer") for text, status in (
                ("0123456789abcdEfg\t、\n 汉字", 204), ("a\r\nb", 204), ("😀👨‍👩‍👧", 204), ("a\u202cb", 400), ("a\u202db", 400)))),
        ("Disabled words match inside a text: the collection is shadow-banned, until a text has none",
         patch("users/-/collections/3", {"comment": f"x{DISABLED_WORD.upper()}y"}, token="writer"),
         stored(INTEREST.format(8, 3), f"3 0 2 qq vv x{DISABLED_WORD.upper()}y 127.0.0.1"), patch("users/-/collections/3", {"private": False}, token="writer"),
         stored(INTEREST.format(8, 3), f"3 0 2 qq vv x{DISABLED_WORD.upper()}y 127.0.0.1"), get("users/writer/collections/3", 404),
         patch("users/-/collections/3", {"comment": "<&'\">"}, token="writer"),
         stored(INTEREST.format(8, 3), "3 0 1 qq vv &lt;&amp;&#39;&#34;&gt; 127.0.0.1")),
        ("Durations: 24m = 1440, 1h89m1s = 8941, 23:58 = 1438, 1:02:3 = 3723; 1:61:3 and 1:6:300 = 0", *(
            get(f"episodes/{3001 + number}", 200, {"duration": text, "duration_seconds": seconds}) for number, (text, seconds) in enumerate(DURATIONS))),
        ("null in JSON leaves a member as it is",
         unchanged("SELECT interest_type, interest_rate, interest_comment, interest_tag, interest_private FROM chii_subject_interests WHERE interest_uid = 8",
         patch("users/-/collections/3", dict.fromkeys(("type", "rate", "comment", "tags", "private", "ep_status", "vol_status")), token="writer"))),
        ("A tag without a name is dropped, the other two are kept",
         get("subjects/2", 200, {"tags": [{"name": "a", "count": 3, "total_count": 0}, {"name": "b", "count": 1, "total_count": 5}]})),
        ("Careers: writer, producer, mangaka, artist, seiyu, illustrator, actor",
         get("persons/7", 200, {"career": "writer producer mangaka artist seiyu illustrator actor".split()})),
    ],
    "Infoboxes": [
        ("Header alone, items with and without key, empty values, blank lines, order, duplicates; none for an unclosed array, a missing `=`, prefix or suffix",
         *(
            get(f"characters/{1001 + number}", 200, {"infobox": Any(lambda found, fields=fields: found == fields, json.dumps(fields))}) for number,
            (_, fields) in enumerate(INFOBOXES))),
    ],
}

ACCEPTANCE = {
    "Acceptance": [
        ("GET /openapi.json: 200", get("/openapi.json", 200, {"openapi": Any(lambda text: text.startswith("3."), "3.x")})),
        ("Images of subject, character and person 1 without type: 400", *(get(f"{kind}/1/image", 400) for kind in ("subjects", "characters", "persons"))),
        ("Id `abc` on images (type=small), related lists and POST collect: 400", *(get(path.format("abc"), 400) for path in MONO_LISTS + SUBJECT_LISTS), *(
            get(f"{kind}/abc/image?type=small", 400) for kind in ("subjects", "characters", "persons")),
            *(post(f"{kind}/abc/collect", None, 400) for kind in ("characters", "persons"))),
        ("POST collect of id 1 without token: 401", *(post(f"{kind}/1/collect", None, 401) for kind in ("characters", "persons"))),
        ("/v0/users/test/collections?type=99, ?subject_type=99, /collections/abc: 400",
         *(get(f"users/test/collections{rest}", 400) for rest in ("?type=99", "?subject_type=99", "/abc"))),
        ("Id 4294967295 on images and related lists: 404", *(get(path.format(4294967295), 404) for path in MONO_LISTS + SUBJECT_LISTS), *(
            get(f"{kind}/4294967295/image?type=small", 404) for kind in ("subjects", "characters", "persons"))),
        ("Related lists are JSON arrays", *(get(path.format(8 if "subject" in path[:8] else 1), 200, Any(lambda found: isinstance(found, list), "a list"))
            for path in MONO_LISTS + SUBJECT_LISTS)),
        ("A transaction that fails changes nothing", unchanged("SELECT * FROM chii_ep_status", patch(
            "users/-/collections/8/episodes", {"episode_id": [4, 7], "type": 2}, 400, error("invalid input: episode 7 is not episodes of subject 8"),
            token="u"))),
        ("Collect and uncollect a character and a person: 204 each; again: 204, and 404 for the removed one", *(step for kind, table, category in (
            ("character", "crt", "crt"), ("person", "prsn", "prsn")) for step in (
                post(f"{kind}s/2/collect", None, 204, token="u"), post(f"{kind}s/2/collect", None, 204, token="u"),
                stored(f"SELECT {table}_collects FROM chii_{kind}s WHERE {table}_id = 2", "1"), delete(f"{kind}s/2/collect", 204, token="u"),
                delete(f"{kind}s/2/collect", 404, error(f"{kind} not collected"), token="u"),
                stored(f"SELECT {table}_collects FROM chii_{kind}s WHERE {table}_id = 2", "0")))),
    ],
}


# Numbers of the sample database only.

SAMPLE = {
    "Sample": [
        ("Subject 8: rank 121, total 9438, score 8.2, date 2008-04-06, eps 25, collection 622/13216/147/224/115", get("subjects/8", 200, {
            "rating": {"rank": 121, "total": 9438, "score": 8.2}, "date": "2008-04-06", "eps": 25,
            "images": {"large": f"{IMAGES}/pic/cover/l/c9/f0/8_wK0z3.jpg"},
            "collection": {"wish": 622, "collect": 13216, "doing": 147, "on_hold": 224, "dropped": 115}})),
        ("Subject 253: rank 1, total 9245, score 9.1; subject 1: score 7.7, platform 小说; subject 2: locked, no date, platform empty",
         get("subjects/253", 200, {"rating": {"rank": 1, "total": 9245, "score": 9.1}}), get("subjects/1", 200, {"rating": {"score": 7.7}, "platform": "小说"}),
         get("subjects/2", 200, {"locked": True, "date": None, "platform": ""})),
        ("Redirects: subjects 3 to 1836, 5 to 1900, 18 to 19, 3625 to 2782; characters 55 to 52, 82 to 30114, 202 to 276; persons 10 to 2, 153 to 529, "
         "330 to 6989, 341 to 645", *(
            get(f"{kind}/{source}", 302, f"/v0/{kind}/{target}") for kind, pairs in {
                "subjects": {3: 1836, 5: 1900, 18: 19, 3625: 2782}, "characters": {55: 52, 82: 30114, 202: 276},
                "persons": {10: 2, 153: 529, 330: 6989, 341: 645}}.items()
            for source, target in pairs.items())),
        ("/v0/subjects/8/subjects: 793 前传, 35866 衍生, 199229 不同演绎, the first two in any order", get("subjects/8/subjects", 200, Any(
            lambda found: [{793: "前传", 35866: "衍生", 199229: "不同演绎"}.get(item["id"]) for item in found] == [item["relation"]
                for item in found] and len(found) == 3, "3 relations"))),
        ("/v0/subjects/8/persons: none; the characters 1, 2, 3 of subject 8 have 2, 2, 1 actors, all empty", get("subjects/8/persons", 200, []),
         get("subjects/8/characters", 200, [{"id": number, "actors": [{"id": 0, "name": "", "career": []}] * count}
            for number, count in ((1, 2), (2, 2), (3, 1))])),
        ("Browsable rows (all, anonymous): type 1 5/5, type 2 36/35, type 3 9/8, type 4 9/8, type 6 22/22", *(step for kind, everything, anonymous in (
            (1, 5, 5), (2, 36, 35), (3, 9, 8), (4, 9, 8), (6, 22, 22)) for step in (
                get(f"subjects?type={kind}", 200, {"total": everything}, token="tester"), get(f"subjects?type={kind}", 200, {"total": anonymous})))),
        ("NSFW subjects: 16, 220165, 363612", *(get(f"subjects/{number}", status, token=token) for number in (16, 220165, 363612)
            for token, status in ((None, 404), ("tester", 200)))),
        ("Locked characters: 6; locked persons: 6", get("characters/6", 200, {"locked": True}), get("persons/6", 200, {"locked": True}),
         get("characters/1", 200, {"locked": False})),
        ("meta_tags of subject 8: 机战, TV, 原创, 战斗; of 12: 科幻, TV, 恋爱, 日本, 漫画改, 日常", *(get(f"subjects/{number}", 200, {"meta_tags": Any(
            lambda found, tags=tags: sorted(found) == sorted(tags.split()), tags)}) for number, tags in ((8, "机战 TV 原创 战斗"), (12, "科幻 TV 恋爱 日本 漫画改 日常")))),
        ("Episodes: subject 12 has 27, 8 has 25, 315957 has 63, 184017 has 58, of which 52 are banned", *(
            get(f"episodes?subject_id={number}", 200, {"total": total}) for number, total in ((12, 27), (8, 25), (315957, 63), (184017, 6)))),
        ("User 382951 has collected 25 subjects: 8 done, 9 dropped, 10 on hold, 20 doing, the others wish", get("users/382951/collections", 200, {"total": 25}),
         *(
            get(f"users/382951/collections/{number}", 200, {"type": kind}) for number, kind in ((8, 2), (9, 5), (10, 4), (20, 3)))),
        ("Index 15465 has 106 books and a creator who is no member", get("indices/15465/subjects", 200, {"total": 106})),
    ],
}


# A server with a search engine of its own, and a limit of few requests.

def engine_request(body, expected, kind="subjects", query="", **options):
    """A search, and a part of what the search engine receives."""
    def step(world):
        texts = post(f"search/{kind}{query}", body, **options)(world)
        path, found = world.engine.requests[-1] if world.engine.requests else ("none", {})
        return texts + [f"search {body}: {text}" for text in (difference(f"/indexes/{kind}/search", path), difference(expected, found)) if text]
    return step


def engine_failure(world):
    world.engine.status = 500
    expected = error("Unexpected Internal Server Error", "Internal Server Error") | {"details": {"error": Any()}}
    texts = post("search/subjects", {}, 500, expected, Cf_Connecting_Ip="192.0.2.9")(world)
    world.engine.status = 200
    return texts


FILTER = {"tag": ["a", "b"], "rating_count": [">=100"], "nsfw": False}
ENGINE = {
    "Search engine": [
        ('Filter {tag a,b; rating_count >=100; nsfw false}: [["nsfw = false"],["tag = \\"a\\""],["tag = \\"b\\""],["rating_count >=100"]]',
         engine_request({"keyword": "k", "filter": FILTER}, {"q": "k", "filter": [["nsfw = false"], ['tag = "a"'], ['tag = "b"'], ["rating_count >=100"]],
            "limit": 10, "offset": 0})),
        ("The order: air_date, type, nsfw, meta_tags, tag, rank, rating, rating_count; texts are quoted", engine_request(
            {"filter": {"rating_count": ["<5"], "rating": [">= 8.5"], "rank": ["=1"], "tag": ['"\\'], "meta_tags": ["m"], "type": [1, 2],
                "air_date": [">=2008-01-20", "2008-01-21"]}, "sort": "heat"},
            {"filter": [["date >= 20080120"], ["date = 20080121"], ["type = 1", "type = 2"], ["nsfw = false"], ['meta_tag = "m"'], ['tag = "\\"\\\\"'],
                ["rank =1"], ["score >= 8.5"], ["rating_count <5"]],
             "sort": ["heat:desc"]}, query="?limit=100&offset=5"), lambda world: [] if world.engine.requests[-1][1]["limit"] == 20
             else ["the limit is not 20"]),
        ("A hit without a row is dropped; the total is the engine's, the order too",
         post("search/subjects", {}, 200, {"total": 1000, "data": [{"id": 8}, {"id": 7}]})),
        ("Any other error: 500", engine_failure),
        ("More requests than the limit: 429, without details, for one address or user", *(
            get("subjects/7", status, body, Cf_Connecting_Ip="192.0.2.1") for status, body in [(200, None)] * 5 + [(429, exact({
                "title": "Too Many Request", "description": "too many request, you have be rate limited"}))] * 2),
                get("subjects/7", Cf_Connecting_Ip="192.0.2.2"), get("subjects/7", token="u")),
    ],
}


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("program")
    parser.add_argument("--sample", nargs="+", metavar="DUMP")
    options = parser.parse_args()
    program, folder, worlds, results = os.path.abspath(options.program), tempfile.mkdtemp(prefix="varve-scenarios-"), [], []

    def start(*arguments, **settings):
        worlds.append(World(program, folder, *arguments, **settings))
        worlds[-1].start()
        return worlds[-1]

    try:
        users, database = f"{folder}/users.sql", f"{folder}/database.sql"
        write_users(users)
        write_database(database)
        if options.sample:
            world = start("sample", [*options.sample, users])
            results += [world.run(SAMPLE), world.run(store(is_sample=True))]
        else:
            world = start("data", [database, users], bangumi__disabled_words=DISABLED_WORD)
            results += [world.run(sections) for sections in (REQUESTS, SEARCHES, store(is_sample=False), TEXTS, ACCEPTANCE, PARAMETERS, ERRORS)]
            engine = Engine()
            other = start("other", [database, users], bangumi__search_url=f"http://127.0.0.1:{engine.server.server_port}", bangumi__requests__maximum=5)
            other.engine = engine
            results.append(other.run(ENGINE))
        results += [world.stop() for world in worlds]
        shutil.rmtree(folder)
    except BaseException:
        print(f"FAILED: files in {folder}", file=sys.stderr)
        raise
    finally:
        for world in worlds:
            world.service.kill()
    failed = sum(result[1] for result in results)
    print(f"{sum(result[0] for result in results)} scenarios with {sum(world.client.count for world in worlds)} requests, {failed} failed")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
