"""Compares what clients are generated from: the server's /openapi.json, and the facts in operations.txt.

Usage: openapi.py [URL] [PUBLISHED.yaml]

With the description that Bangumi publishes, writes the facts first, with the corrections below. Texts are no part of them.
URL is that of the server, such as http://127.0.0.1:3000.
"""

import base64
import hashlib
import json
import pathlib
import re
import sys
import urllib.request

FACTS = pathlib.Path(__file__).with_name("operations.txt")
METHODS = ("get", "put", "post", "patch", "delete")

# Where the server differs from the published description: operations or schemas, the part there, the right one, and the reason.
# Without the first part, the second is added; without the second, the first is removed. The first can be a piece of a part.
CORRECTIONS = [
    (
        "getSubjects getUserCollectionsByUsername getPersonRevisions getCharacterRevisions getSubjectRevisions "
        "getEpisodeRevisions "
        "getIndexSubjectsByIndexId",
        "query limit? integer 1..50 = 30",
        "query limit? integer 1..100 = 30",
        "pages have up to 100 entries",
    ),
    ("getEpisodes", "query limit? integer 1..200 = 100", "query limit? integer 1..1000 = 100", "pages have up to 1000 episodes"),
    ("getUserCharacterCollections getUserPersonCollections", "", "query limit? integer 1..100 = 30", "the list has pages"),
    ("getUserCharacterCollections getUserPersonCollections", "", "query offset? integer 0.. = 0", "the list has pages"),
    ("getSubjectById getCharacterById getPersonById", "", "302 Location string", "merged entries redirect to the remaining one"),
    ("searchSubjects searchCharacters getCharacterById", "", "security OptionalHTTPBearer", "only some users see adult entries"),
    (
        "searchSubjects searchCharacters searchPersons getUserCharacterCollections getUserPersonCollections newIndex "
        "getIndexById "
        "delelteSubjectFromIndexByIndexIdAndSubjectID collectIndexByIndexIdAndUserId uncollectIndexByIndexIdAndUserId",
        "",
        "400 ErrorDetail",
        "ids, pages and bodies are checked",
    ),
    ("postUserCollection", "204", "202", "the status of the original server"),
    ("newIndex", "", "body IndexBasicInfo", "the index gets its title from the body"),
    ("editIndexById", "200 Index", "200", "the response is empty"),
    ("getIndexSubjectsByIndexId", "200", "200 Paged_IndexSubject", "the response has a body"),
    ("addSubjectToIndexByIndexId editIndexSubjectsByIndexIdAndSubjectID", "200", "200 IndexSubject", "the response has a body"),
    ("Subject SlimSubject IndexSubject", "date? string", "date? string|null", "null without a date"),
    ("Subject", "platform string", "platform string|null", "null for unknown categories"),
    ("Subject", "", "image? string", "search results have it"),
    ("Character PersonDetail", "gender? string", "gender? string|null", "null if unknown"),
    ("Character PersonDetail", "blood_type? BloodType", "blood_type? BloodType|null", "null if unknown"),
    ("Character PersonDetail", "birth_year? integer", "birth_year? integer|null", "null if unknown"),
    ("Character PersonDetail", "birth_mon? integer", "birth_mon? integer|null", "null if unknown"),
    ("Character PersonDetail", "birth_day? integer", "birth_day? integer|null", "null if unknown"),
    ("Character", "", "nsfw boolean", "responses have it"),
    ("PersonDetail", "", "img string", "responses have it"),
    ("Episode", "", "subject_id integer", "responses have it"),
    ("EpisodeDetail", "", "duration_seconds? integer", "responses have it"),
    ("IndexSubject", "", "name_cn string", "responses have it"),
    ("Paged_Person", "data? [Person] = []", "data? [PersonDetail] = []", "searches return whole persons"),
    ("UserSubjectCollection", "comment? string", "comment? string|null", "null without a comment"),
    ("UserSubjectCollectionModifyPayload", "tags? [string]", "tags? [string]|null", "null keeps the tags"),
    ("UserPersonCollection", "career [PersonCareer]", "", "responses lack it"),
    ("searchSubjects searchCharacters", "nsfw? boolean", "nsfw? boolean|null", "null is no condition"),
    ("SubjectGameCategory", "Software=4003|DLC=4002", "DLC=4003|Software=4002", "the names are swapped"),
    (
        "ErrorDetail",
        "details? string | {error? string, path? string}",
        "details? Detail{error? string, path? string, method? string, query_string? string}",
        "it is an object with these members",
    ),
    ("ErrorDetail", "", "request_id? string", "responses have it"),
    ("Person RelatedPerson", "type PersonType", "type PersonType | Missing=0", "the person may be removed"),
    ("CharacterPerson PersonCharacter", "type CharacterType", "type CharacterType | Missing=0", "the entry may be removed"),
    (
        "CharacterPerson PersonCharacter",
        "subject_type SubjectType",
        "subject_type SubjectType | Missing=0",
        "the subject may be removed",
    ),
]


class Description:
    """The facts of an OpenAPI document: parts, by operation and schema."""

    def __init__(self, document, folder=None):
        self.document = document
        self.folder = folder
        schemas = document["components"]["schemas"]
        self.files = {schema["$ref"].split("/")[-1]: name for name, schema in schemas.items() if "$ref" in schema}
        self.facts = {}
        for path, item in document["paths"].items():
            for method in METHODS:
                if method in item:
                    self.facts[f"{method.upper()} {path}"] = self.operation(item[method])
        for name in schemas:
            self.facts[f"schema {name}"] = self.members(self.schema(name))
        for name, scheme in document["components"]["securitySchemes"].items():
            flows = [
                f"{kind} {flow['authorizationUrl']} {flow['tokenUrl']} {' '.join(flow['scopes'])}"
                for kind, flow in scheme.get("flows", {}).items()
            ]
            self.facts[f"security {name}"] = [
                " ".join([scheme["type"], scheme.get("scheme", ""), *flows]).replace("  ", " ").strip()
            ]

    def resolve(self, value):
        """Parameters and responses that are components."""
        while "$ref" in value and "/schemas/" not in value["$ref"]:
            _, _, kind, name = value["$ref"].split("/")
            components = self.document["components"][kind]
            value = components.get(name) or components[int(name)]
        return value

    def schema(self, name):
        schema = self.document["components"]["schemas"][name]
        if schema.get("$ref", "").startswith("./"):
            import yaml

            schema = yaml.safe_load((self.folder / schema["$ref"]).read_text())
        return schema

    def name(self, reference):
        return reference.split("/")[-1] if "/schemas/" in reference else self.files[reference.split("/")[-1]]

    def operation(self, operation):
        parts = [operation["operationId"], *(f"tag {tag}" for tag in operation.get("tags", []))]
        for security in operation.get("security", []):
            parts += [" ".join(["security", name, *scopes]) for name, scopes in security.items()]
        for parameter in map(self.resolve, operation.get("parameters", [])):
            mark = "" if parameter.get("required") else "?"
            parts.append(f"{parameter['in']} {parameter['name']}{mark} {self.type(parameter['schema'])}")
        if "requestBody" in operation:
            mark = "" if operation["requestBody"].get("required") else "?"
            parts += [f"body{mark} {text}" for text in self.contents(operation["requestBody"])]
        for status, response in operation["responses"].items():
            response = self.resolve(response)
            headers = [f"{name} {self.type(header['schema'])}" for name, header in response.get("headers", {}).items()]
            parts.append(" ".join([str(status), *headers, *self.contents(response)]))
        return ordered(parts)

    def contents(self, value):
        return [
            ("" if kind == "application/json" else kind + " ") + self.type(content["schema"])
            for kind, content in value.get("content", {}).items()
        ]

    def members(self, schema):
        """The parts of a schema: the members of an object, or the whole."""
        if "properties" not in schema:
            return [self.type(schema)]
        required = schema.get("required", [])
        return [f"{name}{'' if name in required else '?'} {self.type(member)}" for name, member in schema["properties"].items()]

    def type(self, schema):
        text = self.plain_type(schema)
        return f"{text} = {json.dumps(schema['default'])}" if "default" in schema else text

    def plain_type(self, schema):
        if "$ref" in schema:
            return self.name(schema["$ref"])
        if "allOf" in schema:
            # A part that only names required members belongs to the next.
            required = [name for part in schema["allOf"] if set(part) == {"required"} for name in part["required"]]
            parts = [part for part in schema["allOf"] if set(part) != {"required"}]
            return " & ".join(
                self.type({**part, "required": required} if required and "properties" in part else part) for part in parts
            )
        for keyword in ("anyOf", "oneOf"):
            if keyword in schema:
                parts = [self.type(part) for part in schema[keyword]]
                return parts[0] + "|null" if parts[1:] == ["null"] else " | ".join(parts)
        kind = schema.get("type", "object")
        if isinstance(kind, list):
            return "|".join([self.plain_type({**schema, "type": kind[0]}), *kind[1:]])
        if "enum" in schema:
            names = next((value for key, value in schema.items() if key.lower() == "x-enum-varnames"), None)
            return (
                "|".join(f"{name}={value}" for name, value in zip(names, schema["enum"]))
                if names
                else "|".join(map(str, schema["enum"]))
            )
        if kind == "array":
            return f"[{self.type(schema['items'])}]"
        if "properties" in schema:
            return f"{schema.get('title', '')}{{{', '.join(self.members(schema))}}}"
        if isinstance(schema.get("additionalProperties"), dict):
            return f"{{* {self.type(schema['additionalProperties'])}}}"
        limits = f"{schema.get('minimum', '')}..{schema.get('maximum', '')}"
        return " ".join([kind, *filter(None, [schema.get("format"), limits.strip(".") and limits])])


def ordered(parts):
    """Parameters stay in their order, which is that of arguments in generated clients."""

    def rank(part):
        word = part.split(" ")[0].rstrip("?")
        return int(word) if word.isdigit() else {"tag": 1, "security": 2, "path": 3, "query": 3, "body": 4}.get(word, 0)

    return sorted(parts, key=rank)


def correct(facts):
    """Applies the corrections, each of which must still be one."""
    keys = {key.removeprefix("schema ") if key.startswith("schema ") else parts[0]: key for key, parts in facts.items()}
    for names, old, new, reason in CORRECTIONS:
        for name in names.split():
            parts = facts[keys[name]]
            if not old and new not in parts:
                parts.append(new)
                continue
            part = old if old in parts else next((part for part in parts if old and old in part), None)
            if part is None or new in parts:
                sys.exit(f"{name}: the published description has changed, so this is no correction: {reason}")
            position = parts.index(part)
            parts[position : position + 1] = [part.replace(old, new)] if new else []
    # One more for all operations: the server refuses requests without their body.
    for key, parts in facts.items():
        if key.split(" ")[0].lower() in METHODS:
            facts[key] = ordered([re.sub(r"^body\? ", "body ", part) for part in parts])


def write(path):
    import yaml

    description = Description(yaml.safe_load(path.read_text()), path.parent)
    correct(description.facts)
    facts = {key: "; ".join(parts) for key, parts in description.facts.items()}
    unused = True
    while unused:
        unused = [
            key
            for key in facts
            if key.startswith("schema ")
            and not any(re.search(rf"\b{key.removeprefix('schema ')}\b", text) for other, text in facts.items() if other != key)
        ]
        for key in unused:
            del facts[key]
    FACTS.write_text("".join(f"{key}: {text}\n" for key, text in sorted(facts.items())))
    print(f"{FACTS.name}: {len(facts)} lines, {len(CORRECTIONS) + 1} corrections")


def compare(found):
    """Prints every difference and returns their number."""
    expected = dict(line.split(": ", 1) for line in FACTS.read_text().splitlines())
    differences = 0
    for key in sorted(expected.keys() | found.keys()):
        wanted, had = expected.get(key, "").split("; "), found.get(key, [""])
        missing, extra = [part for part in wanted if part not in had], [part for part in had if part not in wanted]
        if wanted != had:
            differences += 1
            print(
                f"{key}:",
                *(f"\n  expected {part}" for part in missing),
                *(f"\n  found    {part}" for part in extra),
                *([] if missing or extra else ["\n  another order: " + "; ".join(had)]),
            )
    return differences


def fetch(url):
    request = urllib.request.Request(url, headers={"User-Agent": "varve-tests/1.0"})
    with urllib.request.urlopen(request, timeout=10) as response:
        return response.read().decode(), response.headers


def check_page(url):
    """The page may run its own script and style only, by their hashes."""
    page, headers = fetch(url)
    policy = headers.get("Content-Security-Policy", "")
    missing = 0
    for element in ("script", "style"):
        text = re.search(f"<{element}>(.*?)</{element}>", page, re.DOTALL)[1]
        value = "sha256-" + base64.b64encode(hashlib.sha256(text.encode()).digest()).decode()
        if f"{element}-src '{value}'" not in policy:
            missing += 1
            print(f"{url}: the policy lacks {element}-src '{value}'")
    return missing


def main():
    if len(sys.argv) < 2:
        sys.exit(__doc__)
    for argument in sorted(sys.argv[1:], key=lambda argument: "://" in argument):
        if "://" not in argument:
            write(pathlib.Path(argument))
            continue
        document = json.loads(fetch(f"{argument}/openapi.json")[0])
        differences = compare(Description(document).facts) + check_page(f"{argument}/docs")
        print(f"{len(document['paths'])} paths, {differences} differences")
        if differences:
            sys.exit(1)


if __name__ == "__main__":
    main()
