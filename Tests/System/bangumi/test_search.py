"""Scenarios of searching, with the node's own index and with a search engine."""

import http.server
import json
import threading

from .steps import (
    IMAGES,
    Any,
    World,
    difference,
    error,
    exact,
    get,
    ids,
    post,
)

# Searches on the server's own index: filter, sort, expected ids. All are by a user who may see NSFW entries.


def search(filter, *expected, sort="", keyword="", kind="subjects", token="ni", status=200):
    return post(
        f"search/{kind}",
        {"keyword": keyword, "filter": filter, "sort": sort},
        status,
        ids(*expected) if status == 200 else None,
        token=token,
    )


def invalid(filter, text):
    return post("search/subjects", {"filter": filter}, 400, error(text, "Bad Request"))


def not_a_number(member, text):
    return invalid({member: [text]}, f'"{text}" in {member} is not a comparison such as ">=8"')


def not_a_date(text, **others):
    return invalid({"air_date": [text]} | others, f'"{text}" in air_date is not a comparison such as ">=2020-07-01"')


SEARCHES = {
    "Search": [
        (
            "The attributes date, meta_tag, rating_count, score, rank, type, nsfw and tag are filterable",
            search({"air_date": ["2008-04-06"]}, 8),
            search({"meta_tags": ["m1", "m2"]}, 9),
            search({"rating_count": [">=3"], "type": [2, 4]}, 7, 8),
            search({"rating": [">8.2"], "type": [2]}, 8),
            search({"rank": ["=1"]}, 16),
            search({"type": [6]}, 24),
            search({"nsfw": False, "rank": ["=1"]}),
            search({"tag": ["tag"]}, 7),
        ),
        (
            "A date value: none is 0, which matches no filter; 2008-01-20 is 20080120; 2108-06-20 is 21080620; "
            "2108-06-0 is refused",
            search({"air_date": [">=0000-00-00", "<2008-01-21"]}, 13),
            search({"air_date": [">2108-06-19"]}, 24),
            not_a_date("2108-06-0"),
        ),
        (
            "Lists: type by OR; tag, meta_tags, air_date, rating, rating_count and rank by AND",
            search({"type": [6, 4], "rank": [">0"]}, 7),
            search({"tag": ["a", "b"]}, 2),
            search({"tag": ["a", "tag"]}),
            search({"air_date": [">=2008-01-20", "<2008-03-01"]}, 6, 13),
            search({"rank": [">2", "<=4"]}, 17, 22),
        ),
        (
            "Anonymous users always have nsfw = false; true and null are no restriction",
            search({"nsfw": True, "rank": ["=1"]}, token=None),
            search({"nsfw": True, "rank": ["=1"]}, 16),
            search({"nsfw": None, "rank": ["=1"]}, 16),
            search({}, 7, kind="characters", keyword="character 7", token=None),
            search({"nsfw": True}, 5, kind="characters"),
            search({"nsfw": True}, kind="characters", keyword="hidden", token=None),
        ),
        (
            "sort: rank ascending, score and heat descending, other words 400",
            search({"rank": [">0", "<5"]}, 16, 23, 17, 22, sort="rank"),
            search({"rank": ["=1"]}, 16, sort="score"),
            search({"rank": ["=1"]}, 16, sort="heat"),
            search({"rank": ["=1"]}, 16, sort="match"),
            post("search/subjects", {"sort": "x"}, 400, error("sort must be match, heat, rank or score")),
        ),
        ("career: by AND", search({"career": ["seiyu", "actor"]}, 7, kind="persons"), search({"career": ["x"]}, kind="persons")),
        (
            "Names and aliases are searched: 中文名, 简体中文名, 别名",
            *(search({}, 10, kind="characters", keyword=word) for word in ("tenth", "中文", "简体", "alias")),
        ),
        (
            "A merged subject, and those with subject_ban 1 or 2, are not found",
            search({}, keyword="merged"),
            search({}, keyword="locked"),
        ),
        (
            "Malformed filters: 400 with the format",
            not_a_number("rank", "5"),
            not_a_number("rank", ">x"),
            not_a_number("rating", ">8."),
            not_a_number("rating_count", "=>1"),
            not_a_date(">=2008"),
            not_a_date("=2008-01-01"),
            not_a_date("y", rank=["x"]),
        ),
        (
            "A body that is no JSON, or has another type: 400 JSON Error; unknown members are ignored",
            *(
                post("search/subjects", body, 400, {"title": "JSON Error"})
                for body in ("{", {"keyword": 1}, {"filter": []}, {"filter": {"type": [256]}}, {"filter": {"tag": "a"}})
            ),
            post("search/subjects", {"x": 1, "filter": {"y": 2}}),
            post("search/subjects", {}, Content_Type="text/plain"),
        ),
        (
            "The limit: 10, larger ones than 20 become 20, 0 is refused before the body",
            post("search/subjects", {}, 200, {"limit": 10}),
            post("search/subjects?limit=100", {}, 200, {"limit": 20}),
            post("search/subjects?limit=0", "{", 400, error("limit must be at least 1")),
        ),
        (
            "Search results have the member image, and total_episodes as eps",
            post(
                "search/subjects",
                {"keyword": "a&b"},
                200,
                {"total": 1, "data": [{"id": 7, "image": f"{IMAGES}/pic/cover/l/temp", "total_episodes": 3, "eps": 3}]},
            ),
        ),
    ],
}


def test_searches_in_the_nodes_own_index(world):
    world.check(SEARCHES)


# A node with a search engine, and a limit of few requests.


class Engine:
    """Stands for Meilisearch: keeps the requests, and responds with the same ids."""

    def __init__(self):
        self.requests, self.status, engine = [], 200, self

        class Handler(http.server.BaseHTTPRequestHandler):
            def do_POST(self):
                engine.requests.append((self.path, json.loads(self.rfile.read(int(self.headers["Content-Length"])))))
                body = json.dumps(
                    {"hits": [{"id": 8}, {"id": 9999}, {"id": 7}], "estimatedTotalHits": 1000, "query": "", "processingTimeMs": 1}
                ).encode()
                self.send_response(engine.status)
                self.send_header("Content-Length", str(len(body)))
                self.end_headers()
                self.wfile.write(body)

            def log_message(self, *_):
                pass

        self.server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        threading.Thread(target=self.server.serve_forever, daemon=True).start()


def engine_request(body, expected, kind="subjects", query="", **options):
    """A search, and a part of what the search engine receives."""

    def step(world):
        texts = post(f"search/{kind}{query}", body, **options)(world)
        path, found = world.engine.requests[-1] if world.engine.requests else ("none", {})
        return texts + [
            f"search {body}: {text}"
            for text in (difference(f"/indexes/{kind}/search", path), difference(expected, found))
            if text
        ]

    return step


def engine_failure(world):
    world.engine.status = 500
    expected = error("the server could not complete the request", "Internal Server Error") | {"details": {"error": Any()}}
    texts = post("search/subjects", {}, 500, expected, X_Forwarded_For="192.0.2.9")(world)
    world.engine.status = 200
    return texts


FILTER = {"tag": ["a", "b"], "rating_count": [">=100"], "nsfw": False}
ENGINE = {
    "Search engine": [
        (
            'Filter {tag a,b; rating_count >=100; nsfw false}: [["nsfw = false"],["tag = \\"a\\""],["tag = '
            '\\"b\\""],["rating_count >=100"]]',
            engine_request(
                {"keyword": "k", "filter": FILTER},
                {
                    "q": "k",
                    "filter": [["nsfw = false"], ['tag = "a"'], ['tag = "b"'], ["rating_count >=100"]],
                    "limit": 10,
                    "offset": 0,
                },
            ),
        ),
        (
            "The order: air_date, type, nsfw, meta_tags, tag, rank, rating, rating_count; texts are quoted",
            engine_request(
                {
                    "filter": {
                        "rating_count": ["<5"],
                        "rating": [">= 8.5"],
                        "rank": ["=1"],
                        "tag": ['"\\'],
                        "meta_tags": ["m"],
                        "type": [1, 2],
                        "air_date": [">=2008-01-20", "2008-01-21"],
                    },
                    "sort": "heat",
                },
                {
                    "filter": [
                        ["date >= 20080120"],
                        ["date = 20080121"],
                        ["type = 1", "type = 2"],
                        ["nsfw = false"],
                        ['meta_tag = "m"'],
                        ['tag = "\\"\\\\"'],
                        ["rank =1"],
                        ["score >= 8.5"],
                        ["rating_count <5"],
                    ],
                    "sort": ["heat:desc"],
                },
                query="?limit=100&offset=5",
            ),
            lambda world: [] if world.engine.requests[-1][1]["limit"] == 20 else ["the limit is not 20"],
        ),
        (
            "A hit without a row is dropped; the total is the engine's, the order too",
            post("search/subjects", {}, 200, {"total": 1000, "data": [{"id": 8}, {"id": 7}]}),
        ),
        ("Any other error: 500", engine_failure),
        (
            "More requests than the limit: 429, without details, for one address or user",
            *(
                get("subjects/7", status, body, X_Forwarded_For="192.0.2.1")
                for status, body in [(200, None)] * 5
                + [
                    (
                        429,
                        exact({"title": "Too Many Request", "description": "the limit on requests is exceeded; try again later"}),
                    )
                ]
                * 2
            ),
            get("subjects/7", X_Forwarded_For="192.0.2.2"),
            get("subjects/7", token="u"),
        ),
    ],
}


def test_searches_go_to_a_search_engine_and_requests_are_limited(folder):
    engine = Engine()
    settings = {"bangumi.search_url": f"http://127.0.0.1:{engine.server.server_port}", "bangumi.requests.maximum": 5}
    try:
        with World(folder, settings) as world:
            world.engine = engine
            world.check(ENGINE)
    finally:
        engine.server.shutdown()
        engine.server.server_close()
