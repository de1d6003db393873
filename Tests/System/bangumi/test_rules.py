"""Rules of Bangumi's API for all routes: parameters, errors, headers, and the members of responses."""

import json

from .steps import (
    IMAGES,
    MISSING,
    MONO_LISTS,
    SUBJECT_LISTS,
    Any,
    delete,
    error,
    exact,
    get,
    page,
    patch,
    post,
    put,
    request,
    stored,
)

# Parameters: what each route refuses, with its reason.

ENTITIES = [
    *(f"{kind}/{{}}{rest}" for kind in ("subjects", "characters", "persons") for rest in ("", "/image?type=small")),
    *MONO_LISTS,
    *SUBJECT_LISTS,
    "episodes/{}",
    "episodes?subject_id={}",
    "users/ni/collections/{}",
    "users/ni/collections/-/characters/{}",
    "users/ni/collections/-/persons/{}",
    "users/-/collections/{}/episodes",
    "users/-/collections/-/episodes/{}",
    "indices/{}",
    "indices/{}/subjects",
]
REVISIONS = ["persons?person_id={}", "characters?character_id={}", "episodes?episode_id={}", "subjects?subject_id={}"]
# Lists, with the largest limit.
PAGES = {
    "subjects?type=2&": 100,
    "users/ni/collections?": 100,
    "users/ni/collections/-/characters?": 100,
    "users/ni/collections/-/persons?": 100,
    "indices/15045/subjects?": 100,
    "revisions/persons?person_id=9&": 100,
    "revisions/characters?character_id=20&": 100,
    "revisions/episodes?episode_id=1&": 100,
    "revisions/subjects?subject_id=26&": 100,
    "episodes?subject_id=253&": 1000,
    "users/-/collections/253/episodes?": 1000,
}


def refused(path, text=None, **options):
    return get(path, 400, error(text, "Bad Request") if text else None, token="u", **options)


def on_pages(query, text):
    """The same refusal on all lists."""
    return [refused(path + query, text.format(maximum=maximum)) for path, maximum in PAGES.items()]


PARAMETERS = {
    "Parameters": [
        (
            "Ids are decimal, 1 to 4294967295",
            *(
                refused(path.format(value), f'"{value}" is not a valid ID')
                for path in ENTITIES
                for value in ("0", "-1", "a", "1.0", "1e3", "4294967296")
            ),
        ),
        (
            "A missing id",
            refused("episodes?subject_id=", "an ID is required"),
            refused("episodes", "an ID is required"),
            refused("revisions/persons", "an ID is required"),
        ),
        (
            "Ids of entities whose revisions are listed",
            *(
                refused(f"revisions/{path.format(value)}", f'"{value}" is not a valid ID')
                for path in REVISIONS
                for value in ("0", "-1", "a", "4294967296")
            ),
        ),
        (
            "Ids of revisions",
            *(
                refused(f"revisions/{kind}/{value}", f'"{value}" is not a valid ID')
                for kind in ("persons", "characters", "episodes", "subjects")
                for value in ("0", "-1", "a", "4294967296")
            ),
        ),
        ("limit is a number", *on_pages("limit=a", 'limit must be an integer, not "a"')),
        (
            "limit is at most 100, for episodes 1000",
            *(
                step
                for path, maximum in PAGES.items()
                for step in (
                    refused(f"{path}limit={maximum + 1}", f"limit must be at most {maximum}"),
                    get(f"{path}limit={maximum}", 200, {"limit": maximum}, token="u"),
                )
            ),
        ),
        (
            "limit is above 0",
            *on_pages("limit=0", "limit must be at least 1"),
            *on_pages("limit=-1", "limit must be at least 1"),
        ),
        ("offset is a number", *on_pages("offset=a", 'offset must be an integer, not "a"')),
        ("offset is not negative", *on_pages("offset=-1", "offset must not be negative")),
        (
            "offset is at most the total; an empty list accepts any",
            refused("episodes?subject_id=253&offset=32", "offset must be at most 31"),
            get("episodes?subject_id=253&offset=31", 200, {"data": [], "total": 31, "limit": 100, "offset": 31}),
            get("episodes?subject_id=253&type=4&offset=99", 200, {"data": [], "total": 0, "offset": 99}),
        ),
        (
            "Standard pages: limit 30, for episodes 100",
            *(
                get(path, 200, {"limit": 100 if maximum == 1000 else 30, "offset": 0}, token="u")
                for path, maximum in PAGES.items()
            ),
        ),
        (
            "Types of subjects: 1, 2, 3, 4, 6",
            refused("indices/7/subjects?type=a", '"a" is not a type of subjects'),
            refused("indices/7/subjects?type=5", '"5" is not a type of subjects'),
            *(
                refused(f"{path}={value}")
                for path in ("subjects?type", "users/ni/collections?subject_type")
                for value in ("a", "0", "5", "7")
            ),
            *(get(f"indices/7/subjects?type={value}") for value in ("", 1, 2, 3, 4, 6)),
        ),
        (
            "Types of collections: 1 to 5, and 0 for all",
            refused("users/ni/collections?type=a", '"a" is not a type of collections'),
            refused("users/ni/collections?type=6", '"6" is not a type of collections'),
            *(get(f"users/ni/collections?type={value}") for value in ("", 0, 1, 2, 3, 4, 5)),
        ),
        (
            "Types of episodes: 0, 1, 2, 3, 4, 6",
            *(
                step
                for path in ("episodes?subject_id=8&type", "users/-/collections/8/episodes?episode_type")
                for step in (
                    refused(f"{path}=a", '"a" is not a type of episodes'),
                    refused(f"{path}=5", '"5" is not a type of episodes'),
                    *(get(f"{path}={value}", token="u") for value in ("", 0, 1, 2, 3, 4, 6)),
                )
            ),
        ),
        (
            "Types of images: exact words",
            refused("subjects/7/image?type=x", '"x" is not a size of this image'),
            refused("characters/7/image?type=common", '"common" is not a size of this image'),
            refused("persons/1/image?type=Large", '"Large" is not a size of this image'),
            refused("users/u/avatar?type=grid", '"grid" is not a size of this image'),
        ),
        (
            "A user name has at most 31 bytes",
            refused(f"users/{'x' * 32}", "username is too long"),
            refused(f"users/{'x' * 32}/avatar?type=large", "username is too long"),
            get(f"users/{'x' * 31}", 404),
            get(f"users/{'x' * 32}/collections", 404, error(f'there is no user "{"x" * 32}"')),
        ),
        (
            "Browsing: cat must exist for the type; series, year, month and sort have their words",
            *(
                refused(f"subjects?type={query}")
                for query in (
                    "2&cat=a",
                    "2&cat=1003",
                    "1&series=yes",
                    "2&year=1899",
                    "2&year=3001",
                    "2&year=a",
                    "2&month=0",
                    "2&month=13",
                    "2&sort=x",
                )
            ),
            refused("subjects?cat=1"),
            *(get(f"subjects?type=1&series={word}", 200, page(11)) for word in "1 t T TRUE true True".split()),
            *(get(f"subjects?type=1&series={word}", 200, page(1, 10)) for word in "0 f F FALSE false False".split()),
            get("subjects?type=2&series=yes"),
            get("subjects", 200, page()),
        ),
        (
            "NSFW entries are left out of lists",
            get("subjects?type=3&sort=rank", 200, {"total": 6}),
            get("subjects?type=3&sort=rank", 200, {"total": 7}, token="ni"),
            get("episodes/16", 404),
            get("episodes?subject_id=16", 404),
            get("subjects/16/persons", 404),
            get("subjects/16/image?type=small", 404),
            get("users/ni/collections/16", 404),
        ),
    ],
}

DETAILS = {"path": "/v0/subjects/0", "method": "GET"}
DEFAULT_RESPONSE = "no operation has this method and path"
# Routes that take a body. Those of searches have other rules.
WITH_BODY = [
    ("POST", "users/-/collections/8"),
    ("PATCH", "users/-/collections/8"),
    ("PATCH", "users/-/collections/8/episodes"),
    ("PUT", "users/-/collections/-/episodes/1"),
    ("POST", "indices"),
    ("PUT", "indices/7"),
    ("POST", "indices/7/subjects"),
    ("PUT", "indices/7/subjects/1"),
]
CONTENT_TYPE = "send the body with Content-Type: application/json"
LIBRARY = "the User-Agent names only an HTTP library"


def is_json_line(world):
    world.client("GET", "/v0/subjects/7")
    text = world.client.raw.decode()
    compact = json.dumps(json.loads(text), ensure_ascii=False, separators=(",", ":")) + "\n"
    return [] if text == compact and "a&b" in text else [f"the body is not one line of compact JSON: {text[:200]}"]


def authorization(value, text):
    return get("subjects/7", 401, error(text, "Unauthorized"), Authorization=value)


ERRORS = {
    "Errors": [
        (
            "An expected error: title, details, request_id and description",
            get(
                "subjects/0?a=1",
                400,
                exact(
                    {
                        "title": "Bad Request",
                        "details": DETAILS | {"query_string": "a=1"},
                        "request_id": "8abc",
                        "description": '"0" is not a valid ID',
                    }
                ),
                Cf_Ray="8abc",
            ),
            get("subjects/0", 400, exact({"title": "Bad Request", "details": DETAILS, "description": '"0" is not a valid ID'})),
        ),
        (
            "A missing entity: 404",
            *(
                get(path, 404, error(MISSING, "Not Found"))
                for path in (
                    "subjects/99",
                    "characters/99",
                    "persons/99",
                    "episodes/99",
                    "episodes/8",
                    "revisions/persons/99",
                    "revisions/subjects/99",
                    "users/ni/collections/99",
                )
            ),
        ),
        (
            "No such route or method: the default 404, with details and without request_id; never 405",
            *(
                request(
                    method,
                    path,
                    404,
                    exact({"title": "Not Found", "details": {"path": path, "method": method}, "description": DEFAULT_RESPONSE}),
                    Cf_Ray="8abc",
                )
                for method, path in (
                    ("GET", "/v0/x"),
                    ("GET", "/x"),
                    ("DELETE", "/v0/subjects/7"),
                    ("PUT", "/v0/me"),
                    ("GET", "/calendar"),
                )
            ),
        ),
        (
            "Another Content-Type: 415, without details",
            *(
                request(
                    method,
                    path,
                    415,
                    exact({"title": "Unsupported Media Type", "description": CONTENT_TYPE}),
                    "{}",
                    Content_Type=kind,
                )
                for kind in ("text/plain", "application/json; charset=gbk")
                for method, path in WITH_BODY
            ),
        ),
        (
            "Content-Type application/json with charset=UTF-8 is accepted",
            put("indices/7", {"title": "t"}, token="u", Content_Type="application/json; charset=UTF-8"),
        ),
        (
            "A body that cannot be decoded, or has unknown members: 400 JSON Error",
            *(
                request(method, path, 400, {"title": "JSON Error"}, body, token="u")
                for method, path in WITH_BODY
                for body in ("{", "[]", "", '{"x":1}')
            ),
        ),
        (
            "Login needed: 401",
            get("me", 401, error("this operation needs an access token", "Unauthorized")),
            *(
                request(method, path, 401, error("this operation needs an access token", "Unauthorized"), body)
                for method, path, body in (
                    ("POST", "users/-/collections/8", {}),
                    ("GET", "users/-/collections/8/episodes", None),
                    ("GET", "users/-/collections/-/episodes/1", None),
                    ("POST", "indices", {}),
                    ("DELETE", "indices/7/subjects/1", None),
                    ("POST", "indices/7/collect", None),
                    ("DELETE", "persons/1/collect", None),
                )
            ),
        ),
        (
            "Authorization: no space, another scheme, an unknown token",
            authorization("x", 'the header Authorization must have the form "Bearer TOKEN"'),
            authorization("bearer ni", 'the header Authorization must have the form "Bearer TOKEN"'),
            authorization("Basic ni", 'the header Authorization must have the form "Bearer TOKEN"'),
            authorization("Bearer x", "the access token is unknown or has expired"),
        ),
        (
            "The order: User-Agent 403, token 401, Content-Type 415, login 401, scope 403, then the id",
            get("x", 403, agent=None, Authorization="x"),
            get("/metrics", 403, agent=None),
            post("users/-/collections/a", "{}", 401, Authorization="x", Content_Type="text/plain"),
            post("users/-/collections/a", "{}", 415, Content_Type="text/plain"),
            post("users/-/collections/a", {}, 401),
            post("users/-/collections/a", {}, 403, token="none"),
            post("users/-/collections/a", {}, 400, token="u"),
        ),
        (
            "Changes of a collection: their reasons",
            *(
                post("users/-/collections/8", body, 400, error(text) if text else None, token="u")
                for body, text in (
                    ({"rate": 11}, "rate must be from 0 to 10"),
                    ({"tags": [f"t{number}" for number in range(11)]}, "tags has more than 10 values"),
                    ({"tags": ["a"]}, "a tag needs at least two characters"),
                    ({"tags": ["a b"]}, 'the tag "a b" has spaces or invisible characters'),
                    ({"tags": ["a\u3000b"]}, None),
                    ({"tags": ["a\u200bb"]}, None),
                    ({"comment": "\u0001"}, "comment has invisible characters"),
                    ({"comment": "x" * 381}, "comment has more than 380 characters"),
                    ({"ep_status": 1}, "vol_status and ep_status apply to books only"),
                )
            ),
            post("users/-/collections/99", {}, 404, error("the subject does not exist"), token="u"),
            post("users/-/collections/14", {}, 404, error("the subject is locked, or was merged into another"), token="u"),
            post("users/-/collections/12", {}, 403, error("the account is banned from making changes"), token="banned"),
            post("users/-/collections/1", {"vol_status": 3, "comment": "x" * 380}, 202, token="u"),
        ),
        (
            "Changes of episodes: their reasons",
            *(
                patch(f"users/-/collections/{subject}/episodes", body, status, error(text) if text else None, token="u")
                for subject, body, status, text in (
                    (8, {"episode_id": [], "type": 2}, 400, "episode_id must name at least one episode"),
                    (8, {"episode_id": [1], "type": 4}, 400, None),
                    (99, {"episode_id": [1], "type": 2}, 404, None),
                    (253, {"episode_id": [2531], "type": 2}, 400, "collect the subject before marking its episodes"),
                )
            ),
            put("users/-/collections/-/episodes/99", {"type": 2}, 404, token="u"),
            put("users/-/collections/-/episodes/2531", {"type": 2}, 400, token="u"),
        ),
        (
            "Missing collections, users and indices: their reasons",
            *(
                get(path, 404, error(text))
                for path, text in (
                    ("users/ni/collections/8", "the subject is not in the user's collection"),
                    ("users/x/collections", 'there is no user "x"'),
                    ("users/ni/collections/-/characters/1", "the character is not in the user's collection"),
                    ("users/ni/collections/-/persons/1", "the person is not in the user's collection"),
                    ("indices/99", "the index does not exist"),
                )
            ),
            delete("indices/7/collect", 404, error("the index is not in the user's collection"), token="young"),
            post(
                "indices/7/subjects",
                {"subject_id": 99, "sort": 1, "comment": ""},
                404,
                error("the subject does not exist"),
                token="u",
            ),
            delete("indices/7/subjects/99", token="u"),
        ),
    ],
    "User agents": [
        (
            "None: 403",
            get(
                "subjects/7",
                403,
                error("set the header User-Agent to the name and version of your application", "Forbidden"),
                agent=None,
            ),
        ),
        (
            "Names of libraries: 403",
            *(
                get(
                    "subjects/7",
                    403,
                    {"title": "Forbidden", "description": Any(lambda text: text.startswith(LIBRARY), LIBRARY)},
                    agent=agent,
                )
                for agent in (
                    "undici",
                    "database",
                    "node-fetch",
                    "Java/1.8",
                    "axios/1",
                    "okhttp/4",
                    "go-resty/2",
                    "Faraday v1",
                    "node-fetch/1.0",
                    "Go-http-client/1.1",
                    "python-requests/2",
                    "Apache-HttpClient/4",
                )
            ),
        ),
        (
            "open-ani/ani/ up to 4.8.1, or without a version: 403",
            *(
                get("subjects/7", status, agent=f"open-ani/ani/{version}")
                for version, status in (
                    ("4.8.1", 403),
                    ("x", 403),
                    ("3.9.9", 403),
                    ("4.8.2", 200),
                    ("4.10.0", 200),
                    ("5.0.0-beta01", 200),
                )
            ),
        ),
        ("Others are accepted", *(get("subjects/7", agent=agent) for agent in ("curl/8.0", "undici/5", "example/axios/1"))),
    ],
    "Headers": [
        ("JSON is compact, not HTML-escaped, and ends with a line break", is_json_line),
        (
            "x-server-version is on every response, Content-Type is application/json",
            *(
                get(
                    path,
                    status,
                    headers={"x_server_version": Any(bool), "Content_Type": None if status == 302 else "application/json"},
                )
                for path, status in (("subjects/7", 200), ("subjects/5", 302), ("subjects/0", 400), ("x", 404))
            ),
        ),
        (
            "x-process-time-ms is a number, on errors and empty responses",
            get("subjects/0", 400, headers={"x_process_time_ms": Any(lambda text: (text or "").isdigit(), "a number")}),
            put(
                "indices/7",
                {"title": "t"},
                token="u",
                headers={"x_process_time_ms": Any(lambda text: (text or "").isdigit(), "a number")},
            ),
        ),
        (
            "With Origin: Access-Control-Allow-Origin *, and the exposed headers",
            *(
                get(
                    path,
                    status,
                    Origin="https://example.com",
                    headers={
                        "Access_Control_Allow_Origin": "*",
                        "Access_Control_Expose_Headers": "x-process-time-ms, x-server-version, Cf-Ray",
                    },
                )
                for path, status in (("subjects/7", 200), ("subjects/0", 400))
            ),
        ),
        (
            "A preflight request: 204, with allowed headers, max age 604800",
            request(
                "OPTIONS",
                "subjects/7",
                204,
                Origin="https://example.com",
                Access_Control_Request_Method="PATCH",
                headers={
                    "Access_Control_Allow_Headers": "Origin, Content-Type, Accept, Authorization",
                    "Access_Control_Max_Age": "604800",
                },
            ),
        ),
        (
            "Cache-Control: 3600 for subjects, characters, persons, subject images and related lists; "
            "86400 for images of characters and persons",
            *(
                get(path, status, headers={"Cache_Control": f"public, max-age={seconds}"})
                for path, status, seconds in (
                    ("subjects/7", 200, 3600),
                    ("characters/7", 200, 3600),
                    ("persons/7", 200, 3600),
                    ("persons/6", 302, 3600),
                    ("subjects/7/image?type=small", 302, 3600),
                    ("characters/7/image?type=small", 302, 86400),
                    ("persons/1/image?type=small", 302, 86400),
                    ("persons/99/characters", 404, 3600),
                    *((path.format(1), 200, 3600) for path in MONO_LISTS + SUBJECT_LISTS),
                )
            ),
        ),
        (
            "No Cache-Control for redirects of subjects and characters, NSFW entries, and all other routes",
            *(
                get(path, status, token="ni", headers={"Cache_Control": None})
                for path, status in (
                    ("subjects/5", 302),
                    ("characters/6", 302),
                    ("subjects/16", 200),
                    ("characters/5", 200),
                    ("subjects?type=2", 200),
                    ("episodes/7", 200),
                    ("episodes?subject_id=8", 200),
                    ("me", 200),
                    ("users/ni", 200),
                    ("users/u/avatar?type=small", 302),
                    ("users/ni/collections", 200),
                    ("indices/7", 200),
                    ("indices/7/subjects", 200),
                    ("revisions/persons/348475", 200),
                    ("subjects/99", 404),
                    ("characters/99", 404),
                )
            ),
        ),
        ("A user without avatar has icon.jpg", get("users/ni/avatar?type=small", 302, f"{IMAGES}/r/100/pic/user/l/icon.jpg")),
    ],
}

# The members of responses, in order.
SUBJECT = (
    "date platform images summary name name_cn tags infobox rating total_episodes collection id eps "
    "meta_tags volumes series locked nsfw type"
)
PERSON = (
    "last_modified blood_type birth_year birth_day birth_mon gender images summary name img infobox career stat id locked type"
)
EPISODE = "airdate name name_cn duration desc ep sort id subject_id comment type disc duration_seconds"
CAST = "images name subject_name subject_name_cn subject_type subject_id staff id type"
REVISION = "created_at data creator summary id type"
MEMBERS = {
    "subjects/7": SUBJECT,
    "subjects?type=4": SUBJECT,
    "characters/7": "birth_mon gender birth_day birth_year blood_type images summary name infobox stat id locked type nsfw",
    "persons/7": PERSON,
    "episodes/7": EPISODE,
    "episodes?subject_id=3": EPISODE,
    "users/u": "avatar sign url username nickname id user_group",
    "me": "avatar sign url username nickname id user_group reg_time email time_offset",
    "indices/7": "created_at updated_at creator title desc total id stat nsfw ban",
    "indices/15045/subjects": "added_at date images name name_cn comment infobox id type",
    "users/ni/collections": "updated_at comment tags subject subject_id vol_status ep_status subject_type type rate private",
    "users/ni/collections/-/persons": "id type name images created_at",
    "users/-/collections/-/episodes/1": "episode type updated_at",
    "subjects/4/persons": "images name relation career type id eps",
    "subjects/8/characters": "images name summary relation actors type id",
    "subjects/7/subjects": "images name name_cn relation type id",
    "characters/1/subjects": "staff eps name name_cn image type id",
    "characters/1/persons": CAST,
    "persons/1/characters": CAST,
    "persons/1/subjects": "staff eps name name_cn image type id",
    "revisions/persons/348475": REVISION,
    "revisions/persons?person_id=9": REVISION,
    "revisions/characters?character_id=20": REVISION.replace("data ", ""),
    "revisions/episodes/500": REVISION,
    "revisions/subjects/718391": REVISION,
}


def members(path, names):
    def step(world):
        _, _, found = world.client("GET", f"/v0/{path}", token="u")
        found = found.get("data", found) if isinstance(found, dict) and "limit" in found else found
        found = list(found[0] if isinstance(found, list) else found)
        return [] if found == names.split() else [f"GET /v0/{path}: expected the members {names.split()}, found {found}"]

    return step


ERRORS["Members"] = [
    ("The members of responses, in the original's order", *(members(path, names) for path, names in MEMBERS.items()))
]


# Requests that the original's description does not define, and that its handlers or Go's libraries decide.

COLLECTION = "users/-/collections/8"
UNUSUAL = {
    "Unusual requests": [
        (
            "A change to type 1 keeps the rating, unless the request has one",
            post(COLLECTION, {"type": 2, "rate": 7}, 202, token="writer"),
            patch(COLLECTION, {"type": 1}, token="writer"),
            get("users/writer/collections/8", 200, {"type": 1, "rate": 7}),
            patch(COLLECTION, {"rate": 9}, token="writer"),
            get("users/writer/collections/8", 200, {"type": 1, "rate": 0}),
        ),
        (
            "A user's episodes have empty pages after the last one",
            get("users/-/collections/253/episodes?offset=32", 200, {"data": [], "total": 31, "offset": 32}, token="u"),
        ),
        (
            "Names of members match in any case",
            post("search/subjects", {"Keyword": "a&b", "FILTER": {"Type": [4]}}, 200, {"total": 1}),
            patch(COLLECTION, {"Type": 3}, token="writer"),
            get("users/writer/collections/8", 200, {"type": 3}),
        ),
        (
            "A body may be null, repeat a member, or be followed by other data",
            post("search/subjects", "null"),
            patch(COLLECTION, "null", token="writer"),
            patch(COLLECTION, '{"type":2,"type":4} x', token="writer"),
            get("users/writer/collections/8", 200, {"type": 4}),
        ),
        ("A rating in a filter has any number of decimals", post("search/subjects", {"filter": {"rating": [">= 8.15"]}})),
        ("An empty Authorization is anonymous", get("subjects/7", Authorization="")),
        ("The type of an episode is 0 without it", put("users/-/collections/-/episodes/1", {}, 204, token="writer")),
        (
            "The scope null allows everything, and one with a member that is not a boolean nothing",
            post("persons/1/collect", None, 204, token="null"),
            post("persons/1/collect", None, 403, token="number"),
        ),
        (
            "Spaces other than U+0020 may only surround a comment",
            *(patch(COLLECTION, {"comment": f"a{space}b"}, 400, token="writer") for space in "\u3000\u00a0"),
            patch(COLLECTION, {"comment": "\u3000a b\u00a0"}, token="writer"),
            get("users/writer/collections/8", 200, {"comment": "a b"}),
        ),
        (
            "HTML is escaped next to a character that combines with it",
            patch(COLLECTION, {"comment": '\u0d4e<b>"\u0301'}, token="writer"),
            stored("SELECT interest_comment FROM chii_subject_interests WHERE interest_uid = 8", "\u0d4e&lt;b&gt;&#34;\u0301"),
        ),
        ("The document is at the original's path", get("/openapi/v0.yaml", 200, Any(lambda text: "paths" in json.loads(text)))),
        ("Unlike in the original, a query must be valid UTF-8", get("subjects/7?unused=%ff", 400)),
    ]
}


def test_unusual_requests_are_treated_as_by_the_original(world):
    world.check(UNUSUAL)


def test_malformed_parameters_are_refused(world):
    world.check(PARAMETERS)


def test_errors_headers_and_members_of_responses(world):
    world.check(ERRORS)
