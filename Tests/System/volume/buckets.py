"""S3 clients, and buckets that are compared byte for byte with a folder that has what they ought to have."""

import random

import boto3

# Gateways cut files into chunks of 8 MiB, and clients send what is longer in parts.
LARGE = 9 << 20
ODD = [
    "a b",
    "a+b",
    "100%",
    "%41",
    "ü",
    "日本",
    "e\u0301",
    "#1",
    "a&b=c",
    "a;b",
    "'quoted'",
    '"quoted"',
    "~",
    ".hidden",
    "dots...",
    "(1)",
    "a,b",
    "1,01637037d6",
    "x" * 200,
    "a:b",
    "@",
    "$HOME",
    "[1]",
    "{2}",
    "*",
    "=",
    "|",
    "<>",
    "!",
]


def connect(port, key=("key", "secret"), service="s3"):
    credentials = {"aws_access_key_id": key[0], "aws_secret_access_key": key[1]}
    return boto3.client(service, endpoint_url=f"http://127.0.0.1:{port}", region_name="us-east-1", **credentials)


def contents(rng, size, compressible):
    if compressible:
        line = b"%d bottles of beer on the wall\n" % rng.randrange(1000)
        return (line * (size // len(line) + 1))[:size]
    return rng.randbytes(size)


class Bucket:
    def __init__(self, client, folder, name, large_bytes):
        self.client, self.name, self.folder = client, name, folder / name
        self.large_bytes = large_bytes

    def put(self, key, data, in_parts=False):
        """Stores a file in the folder, and then in the bucket."""
        path = self.folder / key
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(data)
        if in_parts:
            self.client.upload_file(str(path), self.name, key)
        else:
            self.client.put_object(Bucket=self.name, Key=key, Body=data)

    def keys(self):
        return sorted(str(path.relative_to(self.folder)) for path in self.folder.rglob("*") if path.is_file())

    def fill(self, each, count):
        self.client.create_bucket(Bucket=self.name)
        rng = random.Random(self.name)
        files = [(f"odd/{name}", contents(rng, 100, True)) for name in ODD]
        files += [("empty", b""), ("deep/" * 20 + "empty", b"")]
        for number in range(count):
            ending, compressible = rng.choice([("txt", True), ("bin", False), ("jpg", False), ("html", True)])
            size = rng.choice([1, 100, 1000, 4096, 70_000])
            files.append((f"{number % 7}/{number}.{ending}", contents(rng, size, compressible)))
        list(each(lambda file: self.put(*file), files))
        self.put("large.bin", contents(rng, self.large_bytes, False))
        self.put("large.txt", contents(rng, self.large_bytes, True))
        self.put("parts.bin", contents(rng, self.large_bytes + 1, False), in_parts=True)

    def change(self, each):
        rng = random.Random(f"change {self.name}")
        small = [key for key in self.keys() if "." in key and "/" in key and not key.startswith("odd")]
        rng.shuffle(small)
        tenth = len(small) // 10
        gone, anew = small[: 2 * tenth], small[2 * tenth : 4 * tenth]
        for key in gone[:tenth]:
            self.client.delete_object(Bucket=self.name, Key=key)
        listed = self.client.delete_objects(
            Bucket=self.name, Delete={"Objects": [{"Key": key} for key in gone[tenth:] + ["large.txt"]]}
        )
        assert not listed.get("Errors")
        for key in gone + ["large.txt"]:
            (self.folder / key).unlink()
        files = [(key, contents(rng, rng.choice([0, 10, 5000]), False)) for key in anew]
        files += [(f"new/{number}", contents(rng, 1000, True)) for number in range(tenth)]
        list(each(lambda file: self.put(*file), files))
        self.put("large.bin", contents(rng, self.large_bytes, True))

    def compare(self, each):
        """Says what is different; nothing when all is well."""
        pages = self.client.get_paginator("list_objects_v2").paginate(Bucket=self.name)
        stored = {item["Key"] for page in pages for item in page.get("Contents", [])}
        wanted = set(self.keys())
        for key in sorted(stored ^ wanted):
            yield f"{self.name}/{key}: {'not expected' if key in stored else 'missing'}"

        def differs(key):
            data = self.client.get_object(Bucket=self.name, Key=key)["Body"].read()
            return None if data == (self.folder / key).read_bytes() else f"{self.name}/{key}: other bytes, {len(data)} of them"

        yield from filter(None, each(differs, sorted(stored & wanted)))
