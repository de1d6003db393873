"""Requests with their expected responses for the rows of database.py, whichever server has them."""


def check_reads(client):
    def get(expected, path, **options):
        return client.status(expected, "GET", f"/v0/{path}", **options)

    subject = get(200, "subjects/7")
    assert (subject["id"], subject["name"], subject["total_episodes"], subject["platform"]) == (7, "a&b", 3, "platform 2.1")
    assert subject["tags"] == [{"name": "tag", "count": 10, "total_count": 100}], "its tags"
    assert (subject["rating"]["score"], subject["rating"]["total"], subject["rating"]["rank"]) == (8.3, 3, 5), "its rating"
    assert subject["infobox"] == [{"key": "a", "value": "b"}], "its infobox"
    assert get(302, "subjects/2") == "/v0/subjects/7", "a merged subject"
    for path in ("0", "-1", "a", "4294967296"):
        get(400, f"subjects/{path}")
    get(404, "subjects/3")
    get(404, "subjects/3", token="young")
    get(200, "subjects/3", token="token")
    for kind, folder in (
        ("small", "/r/200/pic/cover/l"),
        ("grid", "/r/100/pic/cover/l"),
        ("large", "/pic/cover/l"),
        ("common", "/r/400/pic/cover/l"),
    ):
        assert get(302, f"subjects/7/image?type={kind}") == f"https://lain.bgm.tv{folder}/temp", kind
    assert get(302, "subjects/8/image?type=large") == "https://lain.bgm.tv/img/no_icon_subject.png", "no image"
    for path in ("subjects/7/image", "characters/7/image", "persons/7/image", "users/ni/avatar", "subjects/7/image?type=x"):
        get(400, path)
    assert [item["id"] for item in get(200, "subjects/7/subjects")] == [8], "visible relations"
    assert get(200, "subjects/7/characters")[0]["actors"][0]["career"] == ["writer", "seiyu"], "the actors"
    assert get(302, "characters/6") == "/v0/characters/8", "a merged character"
    get(404, "characters/5")
    get(200, "characters/5", token="token")
    assert get(200, "characters/7/persons")[0]["staff"] == "主角", "the casts"
    assert [item["id"] for item in get(200, "subjects?type=2&year=2008")["data"]] == [7], "browsing"
    for query in (
        "type=5",
        "type=2&sort=x",
        "type=2&cat=99999",
        "limit=0",
        "limit=101",
        "offset=-1",
        "limit=a",
        "type=2&month=13",
    ):
        get(400, f"subjects?{query}")
    episode = get(200, "episodes/2")
    assert (episode["ep"], episode["sort"], episode["duration_seconds"]) == (2.5, 14.5, 1440), "an episode"
    assert [item["duration_seconds"] for item in get(200, "episodes?subject_id=7&type=0")["data"]] == [3723, 1440], "episodes"
    assert get(200, "revisions/persons/348475")["data"]["348475"]["profession"] == {"seiyu": "1"}, "a revision"
    assert get(200, "revisions/persons?person_id=9")["data"][0]["id"] == 348475, "revisions"
    assert get(200, "revisions/subjects/665556")["data"]["name"] == "S", "a revision of a subject"
    for value in ("-1", "a", "0"):
        get(400, f"revisions/persons?person_id={value}")
        get(400, f"revisions/subjects?subject_id={value}")
    assert get(200, "me", token="token")["id"] == 7, "the own account"
    assert get(302, "users/ni/avatar?type=large") == "https://lain.bgm.tv/pic/user/l/temp", "an avatar"
    get(401, "me")
    get(200, "users/NI")
    get(404, "users/nobody")
    get(404, "users/%F0%9F%98%80")
    for token in ("unknown", "TOKEN", "expired"):
        get(401, "subjects/7", token=token)
    get(200, "indices/7")
    get(404, "indices/8")
    get(200, "indices/8", token="token")
    get(404, "indices/9", token="token")


def check_writes(client, sql):
    path = "/v0/users/-/collections/7"
    client.status(404, "PATCH", path, {"type": 2}, token="token")
    for body in (
        {"rate": 11},
        {"type": 0},
        {"tags": "x"},
        {"comment": "x" * 1000},
        {"tags": ["x"]},
        {"tags": ["a b"]},
        {"comment": "\u0001"},
        {"x": 1},
        "{",
    ):
        client.status(400, "POST", path, body, token="token")
    for name in ("abc", "123_", "0"):
        client.status(400, "POST", f"/v0/users/-/collections/{name}", {}, token="token")
    client.status(415, "POST", path, "{}", token="token", Content_Type="text/plain")
    client.status(401, "POST", path, {})
    client.status(403, "POST", path, {}, token="reader")
    client.status(403, "POST", path, {}, token="banned")
    client.status(404, "POST", "/v0/users/-/collections/4", {}, token="token")
    client.status(
        202,
        "POST",
        path,
        {"type": 2, "comment": " it's <fine>\n", "rate": 8, "tags": ["ｑｑ", "vv", "vv"], "private": True},
        token="token",
    )
    stored = (
        "SELECT interest_type, interest_rate, interest_comment, interest_tag, interest_private, interest_lasttouch_ip "
        "FROM chii_subject_interests WHERE interest_uid = 7"
    )
    assert sql(stored) == [("2", "8", "it&#39;s &lt;fine&gt;", "qq vv", "1", "127.0.0.1")], "the stored collection"
    client.status(404, "GET", "/v0/users/ni/collections/7")
    client.status(204, "PATCH", path, {"private": False, "tags": ["vv"]}, token="token")
    collection = client.status(200, "GET", "/v0/users/ni/collections/7")
    assert (collection["comment"], collection["tags"], collection["type"]) == ("it's <fine>", ["vv"], 2), "the collection"
    assert client.status(200, "GET", "/v0/users/ni/collections?limit=10")["total"] == 1, "the list"
    assert sql("SELECT subject_collect, subject_doing FROM chii_subjects WHERE subject_id = 7") == [("1", "0")], "the counters"
    assert sql("SELECT field_rate_8, field_tags FROM chii_subject_fields WHERE field_sid = 7") == [
        ("1", '[{"tag_name":"vv","result":"1","tag_results":"1"}]')
    ], "the rating"
    client.status(204, "PATCH", path, {"type": 1}, token="token")
    assert sql("SELECT interest_rate FROM chii_subject_interests") == [("8",)], "a change to type 1 without a rating"
    client.status(204, "PATCH", path, {"rate": 9}, token="token")
    assert sql("SELECT interest_rate FROM chii_subject_interests") == [("0",)], "a rating for type 1"

    episodes = f"{path}/episodes"
    client.status(204, "PATCH", episodes, {"episode_id": [1, 2, 3], "type": 2}, token="token")
    client.status(400, "PATCH", episodes, {"episode_id": [99], "type": 2}, token="token")
    client.status(400, "PATCH", episodes, {"episode_id": [], "type": 2}, token="token")
    client.status(204, "PUT", "/v0/users/-/collections/-/episodes/1", {"type": 0}, token="token")
    states = client.status(200, "GET", episodes, token="token")
    assert sorted((item["episode"]["id"], item["type"]) for item in states["data"]) == [(1, 0), (2, 2), (3, 2)], "the episodes"

    for kind in ("characters", "persons"):
        client.status(400, "POST", f"/v0/{kind}/abc/collect")
        client.status(401, "POST", f"/v0/{kind}/7/collect")
        client.status(404, "POST", f"/v0/{kind}/99/collect", token="token")
        client.status(204, "POST", f"/v0/{kind}/7/collect", token="token")
        client.status(204, "POST", f"/v0/{kind}/7/collect", token="token")
        assert client.status(200, "GET", f"/v0/users/ni/collections/-/{kind}")["total"] == 1, "collected"
        client.status(204, "DELETE", f"/v0/{kind}/7/collect", token="token")
        client.status(404, "DELETE", f"/v0/{kind}/7/collect", token="token")

    index = client.status(200, "POST", "/v0/indices", {"title": "汉", "description": ""}, token="token")["id"]
    client.status(401, "POST", "/v0/indices", {}, token="unknown")
    client.status(400, "POST", "/v0/indices", {"title": "\u0000"}, token="token")
    client.status(401, "PUT", f"/v0/indices/{index}", {"title": "x"}, token="young")
    client.status(400, "PUT", f"/v0/indices/{index}", {}, token="token")
    client.status(200, "PUT", f"/v0/indices/{index}", {"title": "x"}, token="token")
    client.status(404, "PUT", "/v0/indices/99", {"title": "x"}, token="token")
    client.status(
        200, "POST", f"/v0/indices/{index}/subjects", {"subject_id": 7, "sort": 48, "comment": "test123"}, token="token"
    )
    client.status(200, "PUT", f"/v0/indices/{index}/subjects/7", {"comment": "new"}, token="token")
    assert [item["comment"] for item in client.status(200, "GET", f"/v0/indices/{index}/subjects")["data"]] == ["new"], (
        "its subjects"
    )
    client.status(200, "DELETE", f"/v0/indices/{index}/subjects/7", token="token")
    assert client.status(200, "GET", f"/v0/indices/{index}")["total"] == 0, "the total"
    client.status(200, "POST", "/v0/indices/7/collect", token="token")
    client.status(200, "DELETE", "/v0/indices/7/collect", token="token")
    client.status(404, "POST", "/v0/indices/8/collect", token="young")
    client.status(404, "DELETE", "/v0/indices/7/collect", token="token")

    client.status(202, "POST", "/v0/users/-/collections/8", {"type": 3, "vol_status": 3}, token="token")
    client.status(400, "POST", path, {"vol_status": 3}, token="token")
