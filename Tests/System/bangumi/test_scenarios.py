"""Scenarios of Bangumi's API on the log. Each is a sentence that states a behaviour, followed by the requests that check it.

They cover the cases that the original server tests. The rows are made up (rows.py), and tokens have the names of their users.
"""

import json

import pytest

from .openapi import Description, check_page, compare, fetch
from .rows import DURATIONS, INFOBOXES, SUMMARY
from .steps import (
    AVATARS,
    DISABLED_WORD,
    MISSING,
    MONO_IMAGES,
    MONO_LISTS,
    NO_IMAGE,
    SUBJECT_IMAGES,
    SUBJECT_LISTS,
    Any,
    all_of,
    delete,
    error,
    get,
    images,
    patch,
    post,
    put,
    request,
    states,
    stored,
    timeline,
    unchanged,
)

# Of a user and a subject.
INTEREST = (
    "SELECT interest_type, interest_rate, interest_private, interest_tag, interest_comment, interest_lasttouch_ip "
    "FROM chii_subject_interests "
    "WHERE interest_uid = {} AND interest_subject_id = {}"
)
CHANGE = {"comment": "1 test_content 2", "type": 2, "private": True, "rate": 8, "tags": ["qq", "vv"]}
BAD_IDS = ["abc", "123_", "s123", "_123", "_abc", "_"]
BAD_CHANGES = [{"rate": 11}, {"type": 0}, {"tags": "vv qq"}, {"comment": "x" * 1000}]


def refused_changes(method):
    return [request(method, f"users/-/collections/{value}", 400, body=CHANGE, token="u") for value in BAD_IDS] + [
        request(method, "users/-/collections/8", 400, body=body, token="u") for body in BAD_CHANGES
    ]


REQUESTS = {
    "Characters and persons": [
        ("GET /v0/characters/7, row {id 7}: 200, id 7", get("characters/7", 200, {"id": 7})),
        ("A row with redirect 8: 302, Location /v0/characters/8", get("characters/6", 302, "/v0/characters/8")),
        (
            "An NSFW row, token of an account registered 2001-09-09: 200; others: 404",
            get("characters/5", 200, {"id": 5, "nsfw": True}, token="ni"),
            get("characters/5", 404),
            get("characters/5", 404, token="young"),
        ),
        (
            "/v0/characters/7/image?type=large|grid|medium|small, image `temp`: 302 to its URL",
            *images("characters/7", MONO_IMAGES),
        ),
        (
            "/v0/characters/4/image of a character without image: 302 to the default image",
            get("characters/4/image?type=large", 302, NO_IMAGE),
        ),
        ("/v0/characters/7/image without type: 400", get("characters/7/image", 400)),
        ("GET /v0/persons/7: 200", get("persons/7", 200, {"id": 7})),
        (
            "/v0/persons/1/image?type=large|grid|medium|small: 302 to its URL; person 3 without image: default image; "
            "without type: 400",
            *images("persons/1", MONO_IMAGES),
            get("persons/3/image?type=small", 302, NO_IMAGE),
            get("persons/1/image", 400),
        ),
    ],
    "Subjects": [
        (
            "GET /v0/subjects/7: 200, id 7, with the number of its episodes and its tags",
            get("subjects/7", 200, {"id": 7, "total_episodes": 0, "tags": [{"name": "tag"}]}),
            get("subjects/8", 200, {"total_episodes": 20, "meta_tags": ["TV"]}),
        ),
        ("Redirect 2: 302, Location /v0/subjects/2", get("subjects/5", 302, "/v0/subjects/2")),
        (
            "An NSFW subject with the token of an old account: 200; anonymous, with the filter nsfw=false: 404; "
            "a missing row: 404",
            get("subjects/16", 200, {"id": 16, "nsfw": True}, token="ni"),
            get("subjects/16", 404, error(MISSING, "Not Found")),
            get("subjects/99", 404),
        ),
        ("/v0/subjects/0, /-1, /a: 400", *all_of("subjects/{}", ["0", "-1", "a"], 400)),
        (
            "/v0/subjects/7/image?type=small|grid|large|medium|common: 302 to its URL; no image: default image; no type: 400",
            *images("subjects/7", SUBJECT_IMAGES),
            get("subjects/1/image?type=common", 302, NO_IMAGE),
            get("subjects/7/image", 400),
        ),
        (
            "/v0/subjects/7/subjects with a relation to subject 1: 200, one item, id 1; the lookup has nsfw=false for anonymous",
            get("subjects/7/subjects", 200, [{"id": 1}]),
            get("subjects/7/subjects", 200, [{"id": 16, "relation": "relation 3.3001"}, {"id": 1}], token="ni"),
        ),
        (
            "A tag {name tag, count 10, total 100} is {name, count, total_count} in full and slim subjects; "
            "there is no member total_cont",
            get(
                "subjects/7",
                200,
                {"tags": Any(lambda tags: tags == [{"name": "tag", "count": 10, "total_count": 100}], "total_count 100")},
            ),
            get(
                "users/ni/collections/7",
                200,
                {
                    "subject": {
                        "tags": Any(lambda tags: tags == [{"name": "tag", "count": 10, "total_count": 100}], "total_count 100")
                    }
                },
                token="ni",
            ),
        ),
    ],
    "Episodes and revisions": [
        ("GET /v0/episodes/7 with subject 3: 200, id 7", get("episodes/7", 200, {"id": 7, "subject_id": 3})),
        (
            "/v0/revisions/persons?person_id=9: limit 30, offset 0, 200, first id 348475",
            get(
                "revisions/persons?person_id=9",
                200,
                {"limit": 30, "offset": 0, "total": 31, "data": [{"id": 348475 - number} for number in range(30)]},
            ),
        ),
        ("/v0/revisions/persons, person_id -1, a, 0: 400", *all_of("revisions/persons?person_id={}", ["-1", "a", "0"], 400)),
        ("GET /v0/revisions/persons/348475: 200", get("revisions/persons/348475", 200, {"id": 348475, "type": 3})),
        (
            "/v0/revisions/subjects, subject_id 26, revision 665556: the same, with its 400s",
            get(
                "revisions/subjects?subject_id=26",
                200,
                {"limit": 30, "offset": 0, "data": [{"id": 665556 - number} for number in range(30)]},
            ),
            *all_of("revisions/subjects?subject_id={}", ["-1", "a", "0"], 400),
            get("revisions/subjects/665556", 200, {"id": 665556}),
        ),
        (
            "/v0/revisions/characters, character_id 20, revision 307134: the same, with its 400s; GET 1269825: 200",
            get(
                "revisions/characters?character_id=20",
                200,
                {"limit": 30, "offset": 0, "data": [{"id": 307134 - number} for number in range(30)]},
            ),
            *all_of("revisions/characters?character_id={}", ["-1", "a", "0"], 400),
            get("revisions/characters/1269825", 200, {"id": 1269825}),
        ),
        (
            "The kinds by rev_type: persons 3,8,9,15,16; characters 2,4,7,13,14; episodes 18,181,182,183,184,185",
            *(
                get(f"revisions/{kind}s?{kind}_id=30", 200, {"data": [{"type": number} for number in reversed(types)]})
                for kind, types in {
                    "person": [3, 8, 9, 15, 16],
                    "character": [2, 4, 7, 13, 14],
                    "episode": [18, 181, 182, 183, 184, 185],
                }.items()
            ),
        ),
        (
            "A revision whose text is missing: 404; a text that cannot be decoded: empty data",
            get("revisions/persons/601", 404),
            get("revisions/persons/600", 200, {"data": {}}),
        ),
    ],
    "Users": [
        ("GET /v0/me, token of uid 7: 200, id 7", get("me", 200, {"id": 7}, token="u")),
        (
            "GET /v0/users/u: 200; unknown: 404",
            get("users/u", 200, {"id": 7, "username": "u"}),
            get("users/x", 404, error('there is no user "x"')),
        ),
        (
            "Avatar large, medium, small: 302, large of `temp` is https://lain.bgm.tv/pic/user/l/temp; no type: 400",
            *images("users/u", AVATARS, "avatar"),
            get("users/u/avatar", 400),
        ),
    ],
    "Collections": [
        (
            "GET /v0/users/ni/collections?limit=10: 200, one item, subject_id 9, subject.name `v`",
            get(
                "users/ni/collections?limit=10",
                200,
                {"total": 1, "limit": 10, "data": [{"subject_id": 9, "subject": {"name": "v"}}]},
            ),
        ),
        ("GET /v0/users/ni/collections/9: 200", get("users/ni/collections/9", 200, {"subject_id": 9})),
        (
            "A private row, seen by another uid: 404",
            get("users/ni/collections/7", 404, token="u"),
            get("users/ni/collections/7", 404),
            get("users/ni/collections/7", 200, token="ni"),
        ),
        (
            "Collected persons and characters: the list with limit 10 and a single item, 200, id 9, name `v`",
            *(
                step
                for kind in ("persons", "characters")
                for step in (
                    get(
                        f"users/ni/collections/-/{kind}?limit=10",
                        200,
                        {"total": 1, "limit": 10, "data": [{"id": 9, "name": "v"}]},
                    ),
                    get(f"users/ni/collections/-/{kind}/9", 200, {"id": 9, "name": "v"}),
                )
            ),
        ),
        (
            "GET /v0/users/-/collections/-/episodes/1 without a stored state: 200",
            get("users/-/collections/-/episodes/1", 200, {"type": 0, "updated_at": 0, "episode": {"id": 1}}, token="u"),
        ),
        (
            "GET /v0/users/-/collections/8/episodes: 200, total 20",
            get("users/-/collections/8/episodes", 200, {"total": 20, "data": Any(lambda data: len(data) == 20)}, token="u"),
        ),
        (
            "PATCH /v0/users/-/collections/8 with comment `1 test_content 2` (a disabled word), type 2, private true, rate 8, "
            "tags qq, vv: 204; stored are "
            "privacy 1, the comment unchanged, the tags, rate 8 and the client's address 0.0.0.0",
            patch("users/-/collections/8", CHANGE, token="u", X_Forwarded_For="0.0.0.0"),
            stored(INTEREST.format(7, 8), "2 8 1 qq vv 1 test_content 2 0.0.0.0"),
        ),
        (
            "PATCH with type 2: the timeline is called once; not for a private collection",
            timeline(
                ["clearComment", "subject"],
                patch("users/-/collections/8", {"comment": "", "tags": [], "private": False}, token="u"),
                patch("users/-/collections/8", {"type": 2}, token="u"),
            ),
            timeline([], patch("users/-/collections/8", {"type": 2, "private": True}, token="u")),
        ),
        (
            "PATCH when not collected: 404, and the timeline is not called",
            timeline(
                [], patch("users/-/collections/3", CHANGE, 404, error("the subject is not in the user's collection"), token="u")
            ),
        ),
        (
            "PATCH with the ids abc, 123_, s123, _123, _abc, _: 400; rate 11, type 0, tags as text, "
            "a comment of 1000 characters: 400 each",
            *refused_changes("PATCH"),
        ),
        (
            "POST of the same body: 202, the same stored values",
            post("users/-/collections/8", CHANGE, 202, token="writer", X_Forwarded_For="0.0.0.0"),
            stored(INTEREST.format(8, 8), "2 8 1 qq vv 1 test_content 2 0.0.0.0"),
        ),
        (
            "POST {type 3, comment}: no tags, type doing; then {type 2}: type done, the comment is kept; then {tags}: "
            "the tags are set",
            post("users/-/collections/3", {"type": 3, "comment": "c"}, 202, token="writer"),
            stored(INTEREST.format(8, 3), "3 0 0  c 127.0.0.1"),
            post("users/-/collections/3", {"type": 2}, 202, token="writer"),
            stored(INTEREST.format(8, 3), "2 0 0  c 127.0.0.1"),
            post("users/-/collections/3", {"tags": ["vv", "qq"]}, 202, token="writer"),
            stored(INTEREST.format(8, 3), "2 0 0 qq vv c 127.0.0.1"),
        ),
        (
            "POST with the ids abc, 123_, s123, _123, _abc, _, and with rate 11, type 0, tags as text, "
            "a comment of 1000 characters: 400",
            *refused_changes("POST"),
        ),
        (
            "PATCH /v0/users/-/collections/8/episodes {episode_id [1,2,3], type 2} with episodes 1-4: 204, "
            "stored are exactly 1,2,3 with type 2",
            patch("users/-/collections/8/episodes", {"episode_id": [1, 2, 3], "type": 2}, token="u"),
            states(7, (1, 2), (2, 2), (3, 2)),
        ),
        (
            "PUT /v0/users/-/collections/-/episodes/10 {type 2}: 204, stored is 10",
            put("users/-/collections/-/episodes/10", {"type": 2}, 204, token="writer"),
            states(8, (10, 2)),
        ),
        (
            "Type of an episode in JSON: 1 and 3 are accepted, 4 is refused",
            *(
                put("users/-/collections/-/episodes/10", {"type": kind}, status, token="writer")
                for kind, status in ((1, 204), (3, 204), (4, 400))
            ),
        ),
        (
            "Type of a subject's collection in JSON: 1 and 3 are accepted, 0 is refused",
            *(
                patch("users/-/collections/3", {"type": kind}, status, token="writer")
                for kind, status in ((1, 204), (3, 204), (0, 400))
            ),
        ),
    ],
    "Indices": [
        (
            "Collect 233: 200; uncollect 322: 200; collect a private index of another user: 404",
            post("indices/233/collect", token="ni"),
            stored("SELECT idx_clt_uid FROM chii_index_collects WHERE idx_clt_mid = 233", "1"),
            delete("indices/322/collect", token="ni"),
            post("indices/8/collect", None, 404, token="ni"),
        ),
        (
            "GET 7: 200; one with an NSFW subject, for anonymous: 404",
            get("indices/7", 200, {"id": 7, "nsfw": False}),
            get("indices/10", 404),
            get("indices/10", 200, {"nsfw": True}, token="u"),
        ),
        (
            "GET a private index: 200 for its creator, 404 for others; a deleted one: 404",
            get("indices/8", 200, {"id": 8}, token="u"),
            get("indices/8", 404, token="ni"),
            get("indices/8", 404),
            get("indices/9", 404, token="u"),
        ),
        (
            "POST: 401 with an unknown token, 200 with a valid one",
            post("indices", {"title": "t", "description": "d"}, 401, token="unknown"),
            post("indices", {"title": "t", "description": "d"}, 200, {"title": "t", "desc": "d"}, token="u"),
        ),
        (
            "PUT: 401 for others than the creator, 200 for the creator; no body and content type: 415; {}: 400; "
            "a missing index: 404",
            put("indices/7", {"title": "t"}, 401, error("only its creator may change an index"), token="ni"),
            put("indices/7", {"title": "t"}, token="u"),
            put("indices/7", None, 415, token="u"),
            put("indices/7", {}, 400, error("give a title or a description"), token="u"),
            put("indices/99", {"title": "t"}, 404, token="u"),
        ),
        (
            r"Control characters \u0001 and \u0000 in a title or comment: 400",
            *(
                step
                for text in ("a\u0001", "\u0000b")
                for step in (
                    post("indices", {"title": text, "description": ""}, 400, token="u"),
                    post("indices/7/subjects", {"subject_id": 5, "sort": 1, "comment": text}, 400, token="u"),
                    put("indices/7", {"title": text}, 400, token="u"),
                    put("indices/7/subjects/1", {"sort": 1, "comment": text}, 400, token="u"),
                )
            ),
        ),
        (
            "Add subject {5, 48, `test123`}: 200 for the creator, 401 for others; to edit and to delete likewise",
            post("indices/7/subjects", {"subject_id": 5, "sort": 48, "comment": "test123"}, 401, token="ni"),
            post(
                "indices/7/subjects",
                {"subject_id": 5, "sort": 48, "comment": "test123"},
                200,
                {"id": 5, "comment": "test123"},
                token="u",
            ),
            stored(
                "SELECT idx_rlt_order, idx_rlt_comment FROM chii_index_related WHERE idx_rlt_rid = 7 AND idx_rlt_sid = 5",
                "48 test123",
            ),
            put("indices/7/subjects/5", {"sort": 49, "comment": "new"}, 401, token="ni"),
            put("indices/7/subjects/5", {"sort": 49, "comment": "new"}, token="u"),
            delete("indices/7/subjects/5", 401, token="ni"),
            delete("indices/7/subjects/5", token="u"),
            stored(
                "SELECT idx_rlt_order, idx_rlt_comment, idx_rlt_ban FROM chii_index_related "
                "WHERE idx_rlt_rid = 7 AND idx_rlt_sid = 5",
                "49 new 1",
            ),
        ),
    ],
    "Server and rules": [
        (
            "A bad request: 400 with its description",
            get("subjects?type=4&sort=mm", 400, error('sort must be date or rank, not "mm"', "Bad Request")),
        ),
        (
            "Scopes: anonymous must log in (401); an empty set is forbidden (403); the right scope and a legacy token pass",
            *(
                patch("users/-/collections/3", {"private": False}, status, error(text) if text else None, token=token)
                for token, status, text in (
                    (None, 401, "this operation needs an access token"),
                    ("none", 403, "the access token lacks the scope write:collection"),
                    ("collection", 204, None),
                    ("legacy", 204, None),
                )
            ),
        ),
    ],
    "Access tokens and permissions": [
        (
            "Registered 2006 and logged in: NSFW is allowed; uid 0: not",
            get("subjects/16", 200, token="u"),
            get("subjects/16", 404),
            get("subjects/16", 401, token="nobody"),
        ),
        (
            "NSFW is allowed 60 days after the registration",
            get("subjects/16", 200, token="old"),
            get("subjects/16", 404, token="young"),
        ),
        (
            "A scope map with write:collection true allows it, and not write:indices; a legacy one, and none, allow all",
            *(
                step
                for token, collection, indices in (("collection", 204, 403), ("legacy", 204, 200), ("writer", 204, 200))
                for step in (
                    post("characters/1/collect", None, collection, token=token),
                    post("indices", {"title": "t", "description": ""}, indices, token=token),
                )
            ),
        ),
        (
            'Scope text: NULL and an empty one are legacy; {"write:collection":true,"write:indices":false} has these values; '
            '["write:collection"] is empty',
            *(
                post("persons/1/collect", None, status, token=token)
                for token, status in (("writer", 204), ("legacy", 204), ("collection", 204), ("list", 403), ("malformed", 403))
            ),
        ),
        (
            "Permission text with user_wiki_apply and report: nothing else, such as user_ban, is true",
            post("users/-/collections/12", {"type": 1}, 202, token="u"),
        ),
        (
            "user_ban of the group or of the user: 403; a muted user may change collections",
            *(
                post("users/-/collections/12", {"type": 1}, status, token=token)
                for token, status in (("banned", 403), ("banned-alone", 403), ("muted", 202))
            ),
        ),
        (
            "An unknown token, one in upper case, a_expired_token: not found; a_development_access_token: uid 382951",
            *(
                get("me", 401, error("the access token is unknown or has expired"), token=token)
                for token in ("unknown", "A_DEVELOPMENT_ACCESS_TOKEN", "a_expired_token", "without-member")
            ),
            get("me", 200, {"id": 382951}, token="a_development_access_token"),
        ),
        (
            "Numbers of groups: 4 muted, 5 banned, 10 user, 11 wiki editor",
            *(
                get(f"users/{name}", 200, {"user_group": group})
                for name, group in (("muted", 4), ("banned", 5), ("ni", 10), ("u", 11))
            ),
        ),
    ],
}


# Small functions, as responses show them.

TEXTS = {
    "Small functions": [
        (
            "A text is cut by code points, of which an emoji is one; one that is shorter stays",
            get("users/ni/collections/9", 200, {"subject": {"short_summary": SUMMARY[:120]}}),
            get("users/ni/collections/7", 200, {"subject": {"short_summary": "短"}}, token="ni"),
        ),
        (
            "Splitting drops empty parts; an empty text has none",
            get("users/ni/collections/9", 200, {"tags": ["a", "b"]}),
            get("users/ni/collections/7", 200, {"tags": []}, token="ni"),
        ),
        (
            "Printable: `0123456789abcdEfg\\t、\\n 汉字`, CRLF and emoji; not U+202C and U+202D",
            *(
                patch("users/-/collections/3", {"comment": text}, status, token="writer")
                for text, status in (
                    ("0123456789abcdEfg\t、\n 汉字", 204),
                    ("a\r\nb", 204),
                    ("😀👨‍👩‍👧", 204),
                    ("a\u202cb", 400),
                    ("a\u202db", 400),
                )
            ),
        ),
        (
            "Disabled words match inside a text: the collection is shadow-banned, until a text has none",
            patch("users/-/collections/3", {"comment": f"x{DISABLED_WORD.upper()}y"}, token="writer"),
            stored(INTEREST.format(8, 3), f"3 0 2 qq vv x{DISABLED_WORD.upper()}y 127.0.0.1"),
            patch("users/-/collections/3", {"private": False}, token="writer"),
            stored(INTEREST.format(8, 3), f"3 0 2 qq vv x{DISABLED_WORD.upper()}y 127.0.0.1"),
            get("users/writer/collections/3", 404),
            patch("users/-/collections/3", {"comment": "<&'\">"}, token="writer"),
            stored(INTEREST.format(8, 3), "3 0 1 qq vv &lt;&amp;&#39;&#34;&gt; 127.0.0.1"),
        ),
        (
            "Durations: 24m = 1440, 1h89m1s = 8941, 23:58 = 1438, 1:02:3 = 3723; 1:61:3 and 1:6:300 = 0",
            *(
                get(f"episodes/{3001 + number}", 200, {"duration": text, "duration_seconds": seconds})
                for number, (text, seconds) in enumerate(DURATIONS)
            ),
        ),
        (
            "null in JSON leaves a member as it is",
            unchanged(
                "SELECT interest_type, interest_rate, interest_comment, interest_tag, interest_private "
                "FROM chii_subject_interests WHERE interest_uid = 8",
                patch(
                    "users/-/collections/3",
                    dict.fromkeys(("type", "rate", "comment", "tags", "private", "ep_status", "vol_status")),
                    token="writer",
                ),
            ),
        ),
        (
            "A tag without a name is dropped, the other two are kept",
            get(
                "subjects/2",
                200,
                {"tags": [{"name": "a", "count": 3, "total_count": 0}, {"name": "b", "count": 1, "total_count": 5}]},
            ),
        ),
        (
            "Careers: writer, producer, mangaka, artist, seiyu, illustrator, actor",
            get("persons/7", 200, {"career": "writer producer mangaka artist seiyu illustrator actor".split()}),
        ),
    ],
    "Infoboxes": [
        (
            "Header alone, items with and without key, empty values, blank lines, order, duplicates; "
            "none for an unclosed array, a missing `=`, prefix or suffix",
            *(
                get(
                    f"characters/{1001 + number}",
                    200,
                    {"infobox": Any(lambda found, fields=fields: found == fields, json.dumps(fields))},
                )
                for number, (_, fields) in enumerate(INFOBOXES)
            ),
        ),
    ],
}

ACCEPTANCE = {
    "Acceptance": [
        ("GET /openapi.json: 200", get("/openapi.json", 200, {"openapi": Any(lambda text: text.startswith("3."), "3.x")})),
        (
            "Images of subject, character and person 1 without type: 400",
            *(get(f"{kind}/1/image", 400) for kind in ("subjects", "characters", "persons")),
        ),
        (
            "Id `abc` on images (type=small), related lists and POST collect: 400",
            *(get(path.format("abc"), 400) for path in MONO_LISTS + SUBJECT_LISTS),
            *(get(f"{kind}/abc/image?type=small", 400) for kind in ("subjects", "characters", "persons")),
            *(post(f"{kind}/abc/collect", None, 400) for kind in ("characters", "persons")),
        ),
        (
            "POST collect of id 1 without token: 401",
            *(post(f"{kind}/1/collect", None, 401) for kind in ("characters", "persons")),
        ),
        (
            "/v0/users/test/collections?type=99, ?subject_type=99, /collections/abc: 400",
            *(get(f"users/test/collections{rest}", 400) for rest in ("?type=99", "?subject_type=99", "/abc")),
        ),
        (
            "Id 4294967295 on images and related lists: 404",
            *(get(path.format(4294967295), 404) for path in MONO_LISTS + SUBJECT_LISTS),
            *(get(f"{kind}/4294967295/image?type=small", 404) for kind in ("subjects", "characters", "persons")),
        ),
        (
            "Related lists are JSON arrays",
            *(
                get(path.format(8 if "subject" in path[:8] else 1), 200, Any(lambda found: isinstance(found, list), "a list"))
                for path in MONO_LISTS + SUBJECT_LISTS
            ),
        ),
        (
            "A transaction that fails changes nothing",
            unchanged(
                "SELECT * FROM chii_ep_status",
                patch(
                    "users/-/collections/8/episodes",
                    {"episode_id": [4, 7], "type": 2},
                    400,
                    error("subject 8 has no episode 7"),
                    token="u",
                ),
            ),
        ),
        (
            "Collect and uncollect a character and a person: 204 each; again: 204, and 404 for the removed one",
            *(
                step
                for kind, table, category in (("character", "crt", "crt"), ("person", "prsn", "prsn"))
                for step in (
                    post(f"{kind}s/2/collect", None, 204, token="u"),
                    post(f"{kind}s/2/collect", None, 204, token="u"),
                    stored(f"SELECT {table}_collects FROM chii_{kind}s WHERE {table}_id = 2", "1"),
                    delete(f"{kind}s/2/collect", 204, token="u"),
                    delete(f"{kind}s/2/collect", 404, error(f"the {kind} is not in the user's collection"), token="u"),
                    stored(f"SELECT {table}_collects FROM chii_{kind}s WHERE {table}_id = 2", "0"),
                )
            ),
        ),
    ],
}


@pytest.mark.basic
def test_requests_have_the_expected_responses_and_effects(world):
    world.check(REQUESTS, TEXTS, ACCEPTANCE)


def test_the_openapi_document_has_the_published_operations(world):
    document = json.loads(fetch(f"http://127.0.0.1:{world.node.port}/openapi.json")[0])
    assert compare(Description(document).facts) == 0


def test_the_documentation_page_may_run_its_script_and_style(world):
    assert check_page(f"http://127.0.0.1:{world.node.port}/docs") == 0
