"""Keeps folders of files in buckets by S3, and compares each bucket with its folder, byte for byte.

    s3_client_peer.py http://127.0.0.1:8333 FOLDER fill|change|compare BUCKET...

FOLDER/BUCKET has what a bucket ought to have. `fill` makes both, `change` deletes, writes anew and adds in both.
"""

import concurrent.futures
import pathlib
import random
import sys

import boto3
import boto3.s3.transfer
import botocore.config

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


def contents(rng, size, compressible):
    if compressible:
        line = b"%d bottles of beer on the wall\n" % rng.randrange(1000)
        return (line * (size // len(line) + 1))[:size]
    return rng.randbytes(size)


class Bucket:
    def __init__(self, client, folder, name):
        self.client, self.name, self.folder = client, name, folder / name

    def put(self, key, data, in_parts=False):
        """Stores a file in the folder, and then in the bucket."""
        path = self.folder / key
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(data)
        if in_parts:
            self.client.upload_file(str(path), self.name, key, Config=boto3.s3.transfer.TransferConfig(max_concurrency=2))
        else:
            self.client.put_object(Bucket=self.name, Key=key, Body=data)

    def keys(self):
        return sorted(str(path.relative_to(self.folder)) for path in self.folder.rglob("*") if path.is_file())

    def fill(self, each):
        self.client.create_bucket(Bucket=self.name)
        rng = random.Random(self.name)
        files = [(f"odd/{name}", contents(rng, 100, True)) for name in ODD]
        files += [("empty", b""), ("deep/" * 20 + "empty", b"")]
        for number in range(200):
            ending, compressible = rng.choice([("txt", True), ("bin", False), ("jpg", False), ("html", True)])
            size = rng.choice([1, 100, 1000, 4096, 70_000])
            files.append((f"{number % 7}/{number}.{ending}", contents(rng, size, compressible)))
        list(each(lambda file: self.put(*file), files))
        self.put("large.bin", contents(rng, LARGE, False))
        self.put("large.txt", contents(rng, LARGE, True))
        self.put("parts.bin", contents(rng, LARGE + 1, False), in_parts=True)

    def change(self, each):
        rng = random.Random(f"change {self.name}")
        small = [key for key in self.keys() if "." in key and "/" in key and not key.startswith("odd")]
        rng.shuffle(small)
        gone, anew = small[:40], small[40:80]
        for key in gone[:20]:
            self.client.delete_object(Bucket=self.name, Key=key)
        listed = self.client.delete_objects(
            Bucket=self.name, Delete={"Objects": [{"Key": key} for key in gone[20:] + ["large.txt"]]}
        )
        if listed.get("Errors"):
            sys.exit(f"not deleted: {listed['Errors']}")
        for key in gone + ["large.txt"]:
            (self.folder / key).unlink()
        files = [(key, contents(rng, rng.choice([0, 10, 5000]), False)) for key in anew]
        files += [(f"new/{number}", contents(rng, 1000, True)) for number in range(20)]
        list(each(lambda file: self.put(*file), files))
        self.put("large.bin", contents(rng, LARGE, True))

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


def main():
    endpoint, folder, step, *names = sys.argv[1:]
    client = boto3.client(
        "s3",
        endpoint_url=endpoint,
        region_name="us-east-1",
        aws_access_key_id="key",
        aws_secret_access_key="secret",
        config=botocore.config.Config(s3={"addressing_style": "path"}, max_pool_connections=8),
    )
    with concurrent.futures.ThreadPoolExecutor(8) as pool:
        for name in names:
            bucket = Bucket(client, pathlib.Path(folder), name)
            for complaint in getattr(bucket, step)(pool.map) or ():
                print(complaint)


if __name__ == "__main__":
    main()
