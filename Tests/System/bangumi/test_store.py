"""Scenarios of stored rows, with the numbers of Bangumi's sample database. Users and tokens are from `write_users`.

The made-up rows have the same numbers. With --bangumi-sample, the scenarios run on the sample itself, together with further
ones.
"""

import time

from .steps import (
    IMAGES,
    Any,
    World,
    all_of,
    delete,
    get,
    page,
    patch,
    post,
    put,
    request,
    states,
    stored,
    unchanged,
)


def store(is_sample):
    """Scenarios for both databases. Only names and texts differ."""

    def pick(made_up, sample):
        return sample if is_sample else made_up

    def browse(query, expected):
        return get(f"subjects?{query}", 200, expected, token="tester")

    same_rows = (
        "SELECT * FROM chii_subject_interests WHERE interest_uid <> 900001 OR interest_subject_id <> 8 ORDER BY interest_id"
    )
    collection = "users/-/collections/8"
    now = int(time.time()) - 1
    # The times of the types wish, done, doing, on hold and dropped: whether they are now.
    dates = ", ".join(f"interest_{name}_dateline >= {now}" for name in ("wish", "collect", "doing", "on_hold", "dropped"))
    dates = (
        f"SELECT interest_type, interest_rate, {dates} FROM chii_subject_interests "
        "WHERE interest_uid = 900001 AND interest_subject_id = 8"
    )
    return {
        "Store": [
            (
                "Subject 1 and 16 are found, and by ids 1 and 2; 16 with nsfw=false is not",
                *all_of("subjects/{}", (1, 2), 200),
                get("subjects/16", 200, {"id": 16}, token="tester"),
                get("subjects/16", 404),
            ),
            (
                "Character 1 is related to subject 8",
                get("characters/1/subjects", 200, Any(lambda found: 8 in [item["id"] for item in found], "a list with 8")),
            ),
            (
                "Browse type 2, limit 30: 30 rows, no redirects",
                browse(
                    "type=2&limit=30", {"data": [{"type": 2, "id": Any(lambda number: number not in pick((5,), (3, 3625)))}] * 30}
                ),
            ),
            ("Browse type 1, cat 1003: 2", browse("type=1&cat=1003", {"total": 2})),
            ("Browse type 2, year 2008: 4", browse("type=2&year=2008", {"total": 4})),
            (
                "Browse type 3, sort rank: 7, ranks not zero and ascending",
                browse(
                    "type=3&sort=rank",
                    Any(
                        lambda found: (
                            found["total"] == 7
                            and 0 < found["data"][0]["rating"]["rank"]
                            and [item["rating"]["rank"] for item in found["data"]]
                            == sorted(item["rating"]["rank"] for item in found["data"])
                        ),
                        "7 ascending ranks",
                    ),
                ),
            ),
            ("Browse type 4, platform PS3, sort date: 7, 6, 13", browse("type=4&platform=PS3&sort=date", page(7, 6, 13))),
            (
                "field_tags: each tag has a name and a count above 0",
                *(
                    browse(
                        f"type={kind}&limit=100",
                        Any(
                            lambda found: all(tag["name"] and tag["count"] > 0 for item in found["data"] for tag in item["tags"]),
                            "tags with names and counts",
                        ),
                    )
                    for kind in (1, 2, 3, 4, 6)
                ),
            ),
            ("Character 1 is found, 10000 is not", get("characters/1", 200, {"id": 1}), get("characters/10000", 404)),
            (
                "Person 1 has a list of 272 casts",
                get("persons/1/characters", 200, Any(lambda found: len(found) == 272, "272 casts")),
            ),
            (
                "Subject 8 has the characters 1, 2, 3, all of kind 1 (主角)",
                get("subjects/8/characters", 200, [{"id": number, "relation": "主角"} for number in (1, 2, 3)]),
            ),
            (
                "The pairs (1,8), (1,793), (1,32214) of characters and subjects are found, (1,9) is not",
                stored(
                    "SELECT subject_id FROM chii_crt_subject_index WHERE crt_id = 1 AND subject_id IN (8, 793, 32214, "
                    "9) ORDER BY 1",
                    "8",
                    "793",
                    "32214",
                ),
            ),
            (
                "Names and infoboxes are unescaped",
                get(
                    *pick(
                        ("characters/1", 200, {"name": "<L>", "infobox": [{"value": "&"}]}),
                        ("subjects/333707", 200, {"name": "Love, Death & Robots Volume 3"}),
                    )
                ),
            ),
            (
                "The persons of subject 4 all have a position",
                get("subjects/4/persons", 200, [{"relation": Any(bool, "a position")}] * 2),
                stored(
                    "SELECT prsn_id, prsn_position > 0 FROM chii_person_cs_index WHERE subject_id = 4 ORDER BY 1", "1 1", "2 1"
                ),
            ),
            (
                "Subject 253 has 31 episodes: main 26, special 1, opening 1, ending 3, trailer 0; sorted",
                get(
                    "episodes?subject_id=253",
                    200,
                    {
                        "total": 31,
                        "data": Any(
                            lambda found: (
                                [(item["disc"], item["type"], item["sort"]) for item in found]
                                == sorted((item["disc"], item["type"], item["sort"]) for item in found)
                            ),
                            "sorted episodes",
                        ),
                    },
                ),
                *(
                    get(f"episodes?subject_id=253&type={kind}", 200, {"total": total})
                    for kind, total in enumerate((26, 1, 1, 3, 0))
                ),
            ),
            (
                "The limits 10, 22, 30, 100 give 10, 22, 30, 31 episodes; -1 and 0 are refused",
                *(
                    get(f"episodes?subject_id=253&limit={limit}", 200, {"data": [{}] * count})
                    for limit, count in ((10, 10), (22, 22), (30, 30), (100, 31))
                ),
                *all_of("episodes?subject_id=253&limit={}", (-1, 0), 400),
            ),
            (
                "Episode 2: airdate 2008-07-12, its names, 24m, ep 14, sort 14, subject 8, comment 11",
                get(
                    "episodes/2",
                    200,
                    {
                        "airdate": "2008-07-12",
                        "name": pick("Second", "ギアス 狩り"),
                        "name_cn": pick("第二", "Geass 狩猎"),
                        "duration": "24m",
                        "ep": 14,
                        "sort": 14,
                        "subject_id": 8,
                        "comment": 11,
                    },
                ),
            ),
            (
                "Revision 348475 of a person has the person's name",
                get("revisions/persons/348475", 200, {"data": {"348475": {"prsn_name": pick("Revised", "森岡浩之")}}}),
            ),
            (
                "The list of person 9 starts with creator 181882",
                get(
                    "revisions/persons?person_id=9",
                    200,
                    {"data": Any(lambda found: found[0]["creator"]["username"] == pick("editor", "181882"), "creator 181882")},
                ),
            ),
            (
                "Revision 1053564 of a character has its name; the list of character 3 starts with 1062064",
                get("revisions/characters/1053564", 200, {"data": {"1053564": {"name": pick("C. Revised", "C.C.")}}}),
                get(
                    "revisions/characters?character_id=3",
                    200,
                    {"data": Any(lambda found: found[0]["id"] == 1062064, "first 1062064")},
                ),
            ),
            (
                "Revision 718391 of a subject has its name; the first creator of subject 26 is 181882; 888888 is not found",
                get("revisions/subjects/718391", 200, {"data": {"name": pick("Revised", "第一次的親密接觸")}}),
                get(
                    "revisions/subjects?subject_id=26",
                    200,
                    {"data": Any(lambda found: found[0]["creator"]["username"] == pick("editor", "181882"), "creator 181882")},
                ),
                get("revisions/subjects/888888", 404),
                get("revisions/persons/888888", 404),
            ),
            (
                "User 382951 by id and by name, avatar 000/38/29/382951.jpg?r=1571167246; an unknown one is not found; "
                "ids 1 and 382951 are both found",
                get(
                    "users/382951",
                    200,
                    {"id": 382951, "avatar": {"large": f"{IMAGES}/pic/user/l/000/38/29/382951.jpg?r=1571167246"}},
                ),
                get("me", 200, {"id": 382951, "time_offset": 8}, token="a_development_access_token"),
                get("users/unknown", 404),
                stored("SELECT uid FROM chii_members WHERE uid IN (1, 382951) ORDER BY 1", "1", "382951"),
            ),
            (
                "Index 15045: creator 14127, not NSFW, 20 rows at limit 20",
                get("indices/15045", 200, {"creator": {"username": pick("creator", "14127")}, "nsfw": False}),
                get("indices/15045/subjects?limit=20", 200, {"data": [{}] * 20}),
            ),
            (
                "An index is created and updated (title, desc); its total is 10, then 9 after a delete; "
                "each subject keeps its comment",
                index_changes,
            ),
            (
                "An index that is deleted or missing is not found, and its subjects are refused",
                *(
                    step
                    for number in pick((9, 99999), (99999,))
                    for step in (
                        get(f"indices/{number}", 404),
                        get(f"indices/{number}/subjects", 404),
                        post(
                            f"indices/{number}/subjects",
                            {"subject_id": 8, "sort": 1, "comment": ""},
                            404,
                            token=pick("u", "tester"),
                        ),
                        delete(f"indices/{number}/subjects/8", 404, token=pick("u", "tester")),
                    )
                ),
            ),
            (
                "A new collection has the doing time now; a change to dropped sets the dropped time only; wish forces rate 0; "
                "others' rows stay",
                unchanged(
                    same_rows,
                    post(collection, {"rate": 7}, 202, token="tester"),
                    stored(dates, "3 7 0 0 1 0 0"),
                    patch(collection, {"type": 5}, token="tester"),
                    stored(dates, "5 7 0 0 1 0 1"),
                    patch(collection, {"type": 1, "rate": 9}, token="tester"),
                    stored(dates, "1 0 1 0 1 0 1"),
                ),
            ),
            (
                "Three tags appear in field_tags",
                patch("users/-/collections/8", {"tags": ["t1", "t2", "t3"]}, token="tester"),
                get(
                    "subjects/8",
                    200,
                    {"tags": Any(lambda found: {"t1", "t2", "t3"} <= {tag["name"] for tag in found}, "t1, t2, t3")},
                ),
                stored(
                    "SELECT tag_name FROM chii_tag_neue_list JOIN chii_tag_neue_index ON tag_id = tlt_tid "
                    "WHERE tlt_uid = 900001 ORDER BY 1",
                    "t1",
                    "t2",
                    "t3",
                ),
            ),
            (
                "The list has 7 collections, of which by subject type 2 games, 5 anime, 0 books",
                *(
                    post(f"users/-/collections/{number}", {"type": 2}, 202, token="other")
                    for number in (8, 12, 253, 265, 793, 4, 6)
                ),
                *(
                    get(f"users/other/collections?subject_type={kind}", 200, {"total": total})
                    for kind, total in (("", 7), (4, 2), (2, 5), (1, 0))
                ),
            ),
            (
                "The state of an episode is created, updated and removed",
                *(
                    step
                    for kind, count in ((2, 1), (3, 1), (0, 0))
                    for step in (
                        put("users/-/collections/-/episodes/2", {"type": kind}, 204, token="other"),
                        get("users/-/collections/-/episodes/2", 200, {"type": kind}, token="other"),
                        stored(
                            "SELECT interest_ep_status FROM chii_subject_interests WHERE interest_uid = 900002 AND "
                            "interest_subject_id = 8",
                            str(count),
                        ),
                        states(900002, *(((2, kind),) if kind else ())),
                    )
                ),
            ),
            ("Collecting a person: its collects +1, then -1", collects),
        ],
    }


def collects(world):
    def count():
        return world.sql("SELECT prsn_collects FROM chii_persons WHERE prsn_id = 1")[0][0]

    numbers, texts = [count()], []
    for method in ("POST", "DELETE"):
        texts += request(method, "persons/1/collect", 204, token="tester")(world)
        numbers.append(count())
    return texts + (
        [] if numbers == [numbers[0], numbers[0] + 1, numbers[0]] else [f"prsn_collects: expected +1 and -1, found {numbers}"]
    )


def index_changes(world):
    _, _, created = world.client("POST", "/v0/indices", {"title": "t", "description": "d"}, token="tester")
    path = f"indices/{created['id']}"
    numbers = [1, 4, 6, 7, 8, 12, 13, 253, 265, 793]
    steps = [
        put(path, {"title": "t2", "description": "d2"}, token="tester"),
        get(path, 200, {"title": "t2", "desc": "d2", "creator": {"username": "tester"}}),
    ]
    steps += [
        post(f"{path}/subjects", {"subject_id": number, "sort": number, "comment": f"c{number}"}, token="tester")
        for number in numbers
    ]
    steps += [
        get(path, 200, {"total": 10}),
        get(f"{path}/subjects", 200, {"data": [{"id": number, "comment": f"c{number}"} for number in numbers]}),
    ]
    steps += [
        delete(f"{path}/subjects/8", token="tester"),
        get(path, 200, {"total": 9}),
        get(f"{path}/subjects", 200, {"total": 9}),
    ]
    return [text for step in steps for text in step(world)]


# Numbers of the sample database only.

SAMPLE = {
    "Sample": [
        (
            "Subject 8: rank 121, total 9438, score 8.2, date 2008-04-06, eps 25, collection 622/13216/147/224/115",
            get(
                "subjects/8",
                200,
                {
                    "rating": {"rank": 121, "total": 9438, "score": 8.2},
                    "date": "2008-04-06",
                    "eps": 25,
                    "images": {"large": f"{IMAGES}/pic/cover/l/c9/f0/8_wK0z3.jpg"},
                    "collection": {"wish": 622, "collect": 13216, "doing": 147, "on_hold": 224, "dropped": 115},
                },
            ),
        ),
        (
            "Subject 253: rank 1, total 9245, score 9.1; subject 1: score 7.7, its platform; subject 2: locked, no date, "
            "platform empty",
            get("subjects/253", 200, {"rating": {"rank": 1, "total": 9245, "score": 9.1}}),
            get("subjects/1", 200, {"rating": {"score": 7.7}, "platform": "platform 1.1002"}),
            get("subjects/2", 200, {"locked": True, "date": None, "platform": ""}),
        ),
        (
            "Redirects: subjects 3 to 1836, 5 to 1900, 18 to 19, 3625 to 2782; characters 55 to 52, 82 to 30114, 202 to 276; "
            "persons 10 to 2, 153 to 529, "
            "330 to 6989, 341 to 645",
            *(
                get(f"{kind}/{source}", 302, f"/v0/{kind}/{target}")
                for kind, pairs in {
                    "subjects": {3: 1836, 5: 1900, 18: 19, 3625: 2782},
                    "characters": {55: 52, 82: 30114, 202: 276},
                    "persons": {10: 2, 153: 529, 330: 6989, 341: 645},
                }.items()
                for source, target in pairs.items()
            ),
        ),
        (
            "/v0/subjects/8/subjects: 793, 35866 and 199229 with their relations, the first two in any order",
            get(
                "subjects/8/subjects",
                200,
                Any(
                    lambda found: (
                        [{793: "relation 2.2", 35866: "relation 2.11", 199229: "relation 2.6"}.get(item["id"]) for item in found]
                        == [item["relation"] for item in found]
                        and len(found) == 3
                    ),
                    "3 relations",
                ),
            ),
        ),
        (
            "/v0/subjects/8/persons: none; the characters 1, 2, 3 of subject 8 have 2, 2, 1 actors, all empty",
            get("subjects/8/persons", 200, []),
            get(
                "subjects/8/characters",
                200,
                [
                    {"id": number, "actors": [{"id": 0, "name": "", "career": []}] * count}
                    for number, count in ((1, 2), (2, 2), (3, 1))
                ],
            ),
        ),
        (
            "Browsable rows (all, anonymous): type 1 5/5, type 2 36/35, type 3 9/8, type 4 9/8, type 6 22/22",
            *(
                step
                for kind, everything, anonymous in ((1, 5, 5), (2, 36, 35), (3, 9, 8), (4, 9, 8), (6, 22, 22))
                for step in (
                    get(f"subjects?type={kind}", 200, {"total": everything}, token="tester"),
                    get(f"subjects?type={kind}", 200, {"total": anonymous}),
                )
            ),
        ),
        (
            "NSFW subjects: 16, 220165, 363612",
            *(
                get(f"subjects/{number}", status, token=token)
                for number in (16, 220165, 363612)
                for token, status in ((None, 404), ("tester", 200))
            ),
        ),
        (
            "Locked characters: 6; locked persons: 6",
            get("characters/6", 200, {"locked": True}),
            get("persons/6", 200, {"locked": True}),
            get("characters/1", 200, {"locked": False}),
        ),
        (
            "meta_tags of subject 8: 机战, TV, 原创, 战斗; of 12: 科幻, TV, 恋爱, 日本, 漫画改, 日常",
            *(
                get(
                    f"subjects/{number}",
                    200,
                    {"meta_tags": Any(lambda found, tags=tags: sorted(found) == sorted(tags.split()), tags)},
                )
                for number, tags in ((8, "机战 TV 原创 战斗"), (12, "科幻 TV 恋爱 日本 漫画改 日常"))
            ),
        ),
        (
            "Episodes: subject 12 has 27, 8 has 25, 315957 has 63, 184017 has 58, of which 52 are banned",
            *(
                get(f"episodes?subject_id={number}", 200, {"total": total})
                for number, total in ((12, 27), (8, 25), (315957, 63), (184017, 6))
            ),
        ),
        (
            "User 382951 has collected 25 subjects: 8 done, 9 dropped, 10 on hold, 20 doing, the others wish",
            get("users/382951/collections", 200, {"total": 25}),
            *(
                get(f"users/382951/collections/{number}", 200, {"type": kind})
                for number, kind in ((8, 2), (9, 5), (10, 4), (20, 3))
            ),
        ),
        ("Index 15465 has 106 books and a creator who is no member", get("indices/15465/subjects", 200, {"total": 106})),
    ],
}


def test_stored_rows_are_read_and_changed(folder, pytestconfig):
    sample = pytestconfig.option.bangumi_sample
    with World(folder, sample=sample) as world:
        world.check(SAMPLE if sample else {}, store(is_sample=bool(sample)))
