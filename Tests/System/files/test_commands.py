"""The commands `varve files`: the scenarios of WormFS's tests by their ids, its configuration, the import, and --as-of.

Usage: commands.py PROGRAM

T-MD-10 compares two constants, and has nothing to observe.
"""

import concurrent.futures
import datetime
import glob
import json
import os
import random
import re
import shutil
import sqlite3
import subprocess
import sys
import tempfile
import uuid

import wormfs_directory as wormfs
from files_node import ROOT, Node, expect, expect_in, read, wait, write

FOUND, LOST, USAGE, DATA, CONFIGURATION = 3, 4, 64, 65, 78
content = random.Random(1).randbytes


def totals(node):
    stats = node.objects("stats")[0]
    return stats["files"], stats["stripes"], stats["chunks"], stats["bytes"]


def verify(node, *options):
    """The exit code, the issues and the summary."""
    result = node.files("verify", "--json", *options, code=None)
    lines = [json.loads(line) for line in result.stdout.splitlines()]
    return result.returncode, lines[:-1], lines[-1]


def flip(path, offset):
    data = bytearray(read(path))
    data[offset] ^= 0xFF
    write(path, data)


def at_once(function, values):
    with concurrent.futures.ThreadPoolExecutor(len(values)) as pool:
        return list(pool.map(function, values))


# WormFS's scenarios


def check_empty(node):
    expect("T-MD-02, T-SN-01, T-MD-07: a new store", totals(node), (0, 0, 0, 0))
    expect("an empty list", node.files("list"), "No files stored.\n")
    code, issues, summary = verify(node, "--deep")
    expect("T-IC-01: nothing to check", (code, issues, summary["files"]), (0, [], 0))
    expect("T-CL-01: health-check", node.files("health-check"), "OK\n")
    version = subprocess.run([node.program, "--version"], capture_output=True, text=True, check=True).stdout
    expect("T-CL-02: version", bool(re.match(r"varve \d+\.\d+", version)), True)


def check_one_file(node):
    # Smaller stripes have fewer chunks.
    data = content(5120)
    file = node.store("/test/one", data)
    listed = [(entry["file_id"], entry["path"], entry["size"], entry["stripes"], entry["chunks"]) for entry in node.objects("list")]
    expect("T-SN-02, T-IN-01, T-MD-03: list", listed, [(file, "/test/one", 5120, 1, 6)])
    expect("T-SN-02, T-IN-01: content", node.retrieve(file), data)
    expect("T-MD-07: totals", totals(node), (1, 1, 6, 5120))
    expect("the table", node.files("list").splitlines(), [
        "Stored files:", f"{'File ID':36} {'Path':50} {'Size':12} {'Stripes':8} {'Chunks':10}", "-" * 120,
        f"{file} {'/test/one':50} {'5.0 KB':12} {'1':8} {'6':10}"])
    stats = node.files("stats")
    expect_in("stats", stats, "\n  Total files: 1\n  Total chunks: 6\n  Total size: 5.0 KB\n  Available space: ")
    expect_in("stats", stats, "\n  Erasure coding: 4+2 (data+parity shards)\n  Stripe size: 64.0 KB\n")
    names = sorted(re.search(r"chunk_(\d+_\d+)", path)[1] for path in node.chunks())
    expect("T-MD-01, T-MD-06: chunks are named by stripe and index", names, [f"0_{chunk}" for chunk in range(6)])
    expect("T-MD-05: a chunk on each disk", [len(node.chunks(f"d{disk}")) for disk in range(6)], [1] * 6)
    for mode in ("--quick", "--shallow", "--deep"):
        code, issues, summary = verify(node, mode)
        expect(f"T-IC-02, T-IC-03: {mode}", (code, issues, summary["files"]), (0, [], 1))

    expect_in("T-MD-04: an existing path", node.store("/test/one", b"other", code=DATA), "/test/one exists")
    expect("T-MD-04: nothing changed", (node.retrieve("/test/one"), totals(node)), (data, (1, 1, 6, 5120)))
    file = node.store("/test/one", data * 2, "--replace")
    expect("T-MD-03: another size", totals(node), (1, 1, 6, 10240))
    other = node.store("/test/two", b"two")
    expect("output of delete", node.files("delete", "-f", file), "File deleted successfully!\n")
    node.files("retrieve", "-f", file, "-o", "deleted", code=DATA)
    expect("T-IN-04: the other file stays", (node.paths(), node.retrieve(other)), (["/test/two"], b"two"))
    node.files("delete", "-f", other)
    expect("T-SN-03, T-MD-06: all is deleted", (node.paths(), totals(node)), ([], (0, 0, 0, 0)))


def check_errors(node):
    deleted, unknown = node.files("restore"), str(uuid.uuid4())
    node.files("store", "-f", "absent", "-p", "/a", code=DATA)
    expect_in("T-IN-06, T-MD-09: retrieve", node.files("retrieve", "-f", unknown, "-o", "unknown", code=DATA), "there is no file")
    expect("no output is left", [name for name in os.listdir(node.folder) if "unknown" in name], [])
    expect_in("T-IN-06, T-MD-09: delete", node.files("delete", "-f", unknown, code=DATA), "there is no file")
    node.files("delete", "-f", "no-id", code=USAGE)
    expect_in("T-SN-06, T-IN-06: an empty file", node.store("/empty", b"", "--reject-empty", code=DATA), "is empty")
    node.store("relative", b"x", code=USAGE)
    node.store("/a/../b", b"x", code=DATA)
    expect_in("T-SN-04, T-IN-09: the size limit", node.store("/new/deep/large", content(3 << 20), code=DATA).lower(), "too large")
    # The path is free only if the directories of the failed call are gone.
    node.store("/new", b"")
    expect("failed calls leave nothing", (node.paths(), totals(node), node.files("restore")), (["/new"], (1, 0, 0, 0), deleted))
    expect("an empty file", node.retrieve("/new"), b"")
    pipe, link, private = (f"{node.folder}/{name}" for name in ("pipe", "link", "private"))
    os.mkfifo(pipe)
    expect_in("a pipe is not replaced", node.files("retrieve", "-f", "/new", "-o", pipe, code=USAGE), "not a regular file")
    os.chmod(write(private, "old"), 0o600)
    os.symlink(private, link)
    node.files("retrieve", "-f", "/new", "-o", link)
    expect("links and modes stay", (os.path.islink(link), os.stat(private).st_mode & 0o777, read(private)), (True, 0o600, b""))


def check_many_files(node):
    files = {f"/many/{size}": content(size) for size in (512, 1024, 1536, 2047, 200 << 10, 1 << 20)}
    ids = at_once(lambda path: node.store(path, files[path]), files)
    expect("T-IN-03, T-IN-10: content", at_once(node.retrieve, ids), list(files.values()))
    expect("T-IN-03: total size", totals(node)[3], sum(map(len, files.values())))
    large = node.objects("list", "--prefix", f"/many/{200 << 10}")[0]
    expect("T-IN-02: stripes and chunks", (large["stripes"], large["chunks"]), (4, 24))
    sizes = [line[88:100].strip() for line in node.files("list").splitlines()[3:]]
    expect("T-CL-03: sizes", sizes, ["1.0 KB", "1.0 MB", "1.5 KB", "2.0 KB", "200.0 KB", "512 B", "0 B"])

    versions = [content(100_000) for _ in range(4)]
    codes = [result.returncode for result in at_once(lambda data: node.store("/race", data, code=None), versions)]
    expect("one of a race wins", sorted(codes), [0, DATA, DATA, DATA])
    expect("the content of the winner", node.retrieve("/race"), versions[codes.index(0)])
    return files


def check_restart(node, files):
    before = node.objects("list"), totals(node)
    node.kill()
    expect("T-IN-05, T-MD-08: without a node", (node.objects("list"), totals(node)), before)
    node.start()
    expect("T-IN-05: content", at_once(node.retrieve, files), list(files.values()))


def check_damage(node):
    known, data = set(node.chunks()), content(150_000)
    file = node.store("/damaged", data)
    chunks = {re.search(r"chunk_(\d+_\d+)", path)[1]: path for path in node.chunks() if path not in known}
    flip(chunks["1_5"], -1)
    expect("T-IC-05: --quick reads no content", verify(node, "--quick", "--file", file)[:2], (0, []))
    code, issues, _ = verify(node, "--shallow", "--file", file)
    found = [(issue["file_id"], issue["stripe"], issue["chunk"], bool(issue["type"] and issue["severity"])) for issue in issues]
    expect("T-IC-04, T-IC-05: an issue", (code, found), (FOUND, [(file, 1, 5, True)]))
    node.stop()
    for name in ("0_0", "0_1", "1_2", "2_3", "2_4"):
        os.remove(chunks[name])
    expect("T-IN-07: two chunks of each stripe are lost", node.retrieve(file), data)
    for name, path in chunks.items():
        if name in ("2_0", "2_1", "2_2"):
            os.remove(path)
    code, issues, summary = verify(node, "--deep", "--file", file)
    expect("T-IC-06: lost data", (code, summary["lost_stripes"], "critical" in {issue["severity"].lower() for issue in issues}), (LOST, 1, True))
    expect("a lost file", node.files("retrieve", "-f", file, "-o", "lost", code=None).returncode != 0, True)
    expect("no output is left", glob.glob(f"{node.folder}/*lost*") + glob.glob(f"{node.folder}/.*lost*"), [])


# The past


def check_past(node):
    before = node.paths()
    # Events have milliseconds.
    moment = datetime.datetime.now(datetime.timezone.utc) + datetime.timedelta(milliseconds=2)
    wait("the clock", lambda: datetime.datetime.now(datetime.timezone.utc) > moment)
    offset = next(json.loads(line)["position"] for line in node.run("projections", "list", "--json").splitlines() if '"files"' in line)
    node.files("delete", "-f", "/race")
    node.store("/later", b"later")
    expect("--as-of a time", node.paths("--as-of", moment.isoformat(timespec="milliseconds").replace("+00:00", "Z")), before)
    expect("--as-of an offset", node.paths("--as-of", str(offset)), before)
    expect("--as-of the beginning", node.files("list", "--as-of", "0"), "No files stored.\n")
    expect("--as-of the end", node.objects("list", "--as-of", "end"), node.objects("list"))
    expect("--as-of with a prefix", node.paths("--as-of", str(offset), "--prefix", "/ra"), ["/race"])
    expect("temporary files", glob.glob(f"{node.folder}/varve-files-*"), [])
    expect_in("replay --verify", node.run("replay", "--verify"), "files.inodes")
    expect_in("replay", node.run("replay", "--projection", "files"), "rebuilt as generation")


# Configuration

NODE_ID = "550e8400-e29b-41d4-a716-446655440000"
# As WormFS writes it.
PLAIN = f"""node_id: {NODE_ID}
metadata_db_path: data/metadata.db
storage_root: data/chunks
erasure_config:
  data_shards: 4
  parity_shards: 2
  stripe_size: 65536
min_free_space: 1024
max_file_size: 107374182400
"""


def check_configuration(program, folder):
    node = Node(program, folder, "-c", "config/storage_node.yaml")

    def show(text, *options, code=0):
        write(f"{folder}/config/storage_node.yaml", text)
        if code:
            return node.run("config", "show", code=code)
        result = node.run("config", "show", "--format", "json", *options, code=None)
        expect(result.stderr, result.returncode, 0)
        return {entry["key"]: entry["value"] for entry in json.loads(result.stdout)}, result.stderr

    values, warnings = show(PLAIN)
    keys = ("data", "files.node", "files.data_chunks", "files.allow_fewer_disks")
    expect("T-SN-05: the plain form", ([values[key] for key in keys], warnings), (["data/varve", NODE_ID, 4, True], ""))
    expect("a disk beside WormFS's chunks", values["files.disks"]["default"]["path"], "data/chunks/varve")
    expect("options override it", show(PLAIN, "--set", "files.data_chunks=3")[0]["files.data_chunks"], 3)
    expect_in("unknown keys", show(PLAIN + "colour: red\nchunk_placement: {x: 1}\n")[1], "without effect: colour, chunk_placement.x\n")

    example = read(f"{ROOT}/docs/examples/storage_node.yaml").decode()
    values, warnings = show(example)
    expect("the example", (sorted(values["files.disks"]), values["files.parity_chunks"]), (["primary", "secondary", "tertiary"], 1))
    expect("scrubbing", values["files.scrub.rate"].replace(" ", ""), "10MiB")
    expect_in("keys that do not apply", warnings, "without effect: networking\n")
    expect_in("too few disks", show(example.replace("data_shards: 2", "data_shards: 4"))[1], "3 disks are too few for 5 shards")
    values, warnings = show(example + "storage_root: single\n")
    expect("storage_root comes first", (list(values["files.disks"]), "storage_config.disks" in warnings), (["default"], True))

    for text, old, new, key in (
        (PLAIN, "1024", "0", "min_free_space"), (PLAIN, "107374182400", "0", "max_file_size"), (PLAIN, NODE_ID, "x", "node_id"),
        (PLAIN, "data_shards: 4", "data_shards: 0", "erasure_config.data_shards"), (PLAIN, "65536", "large", "erasure_config.stripe_size"),
        (PLAIN, "data_shards: 4", "data_shards: 254", "erasure_config.parity_shards"), (example, "secondary", "primary", "storage_config.disks"),
    ):
        expect_in(f"T-IN-08: {new} for {old}", show(text.replace(old, new), code=CONFIGURATION), key)
    expect_in("our files stay strict", show("data: x\nstorage_root: y\n", code=CONFIGURATION), "storage_root: no such key")


# Import


def snapshot(root):
    return {path: (read(path), os.stat(path).st_mtime_ns) for path in glob.glob(f"{root}/[0-9]*/*/*")}


def import_files(node, root, code):
    result = node.files("import", root, "--json", code=None)
    expect(f"exit code of the import\n{result.stdout}{result.stderr}", result.returncode, code)
    return {line["file_id"]: line for line in map(json.loads, result.stdout.splitlines())}


def check_import(program, folder):
    root, files = f"{folder}/wormfs", {}
    wormfs.create(root)

    def add(path, size, stored=None, **options):
        data = content(size)
        file, chunks = wormfs.store(root, path, data, **options)
        files[file] = (stored or path, data)
        return file, chunks

    add("/one", 1)
    add("/test/full stripes ü", 8192)
    add("/large", (1 << 20) + 70_000, data=2, parity=1, stripe_bytes=(1 << 20) + 5)
    add("./relative//path", 5000, "/relative/path", data=3, parity=2, stripe_bytes=1000)
    damaged, chunks = add("/damaged", 10_000)
    os.remove(f"{chunks}/chunk_0_0.dat")
    write(f"{chunks}/chunk_2_1.dat", b"\1")
    for name, offset in (("0_3", 100), ("1_0", 40), ("1_1", 63), ("2_0", 74)):
        flip(f"{chunks}/chunk_{name}.dat", offset)
    nameless, chunks = add("/nameless", 9000)
    write(f"{chunks}/chunk_index.json", "{")
    files[nameless] = (f"/lost+found/{nameless}", files[nameless][1])
    overwritten, chunks = wormfs.store(root, "/earlier", content(9000))
    add("/same hash", 100, folder=chunks)

    lost, lost_chunks = wormfs.store(root, "/gone/lost", lost_data := content(9000))
    for chunk in range(3):
        os.rename(f"{lost_chunks}/chunk_1_{chunk}.dat", f"{folder}/chunk_1_{chunk}.dat")
    wrong, wrong_chunks = wormfs.store(root, "/gone/wrong", content(100), checksum=1)
    short, short_chunks = wormfs.store(root, "/gone/short", content(9000))
    for path in glob.glob(f"{short_chunks}/chunk_2_*"):
        os.remove(path)
    taken, _ = wormfs.store(root, "/taken", b"theirs")

    with Node.with_disks(program, f"{folder}/node", 3, "files.data_chunks=2", "files.parity_chunks=1").start() as node:
        node.store("/taken", b"ours")
        node.files("import", node.folder, code=DATA)
        before = snapshot(root)
        report = import_files(node, root, LOST)
        outcomes = dict.fromkeys(files, "imported") | dict.fromkeys((lost, wrong, short, overwritten), "unreadable") | {taken: "refused"}
        expect("outcomes", {file: line["outcome"] for file, line in report.items()}, outcomes)
        expect("damage is reported", report[damaged]["note"], "6 chunks were missing or corrupt")
        expect("paths", node.paths(), sorted([path for path, _ in files.values()] + ["/taken"]))
        expect("content by id", at_once(node.retrieve, files), [data for _, data in files.values()])
        expect("the existing file", node.retrieve("/taken"), b"ours")
        expect("nothing of failed files", re.findall("upload|gone", node.files("restore")), [])
        expect("chunks are spread", all(node.chunks(f"d{disk}") for disk in range(3)), True)
        tables = sqlite3.connect(f"file:{glob.glob(f'{node.folder}/data/projections/files/*.sqlite')[0]}?mode=ro", uri=True)
        times = dict(tables.execute("SELECT file_id, modified_ns FROM inodes"))
        tables.close()
        expect("times", {times[uuid.UUID(file).bytes] for file in files if file != nameless}, {1_700_000_000_123_456_789})
        expect("the source is unchanged", snapshot(root) == before, True)

        os.rename(f"{folder}/chunk_1_0.dat", f"{lost_chunks}/chunk_1_0.dat")
        for path in (wrong_chunks, short_chunks, chunks):
            shutil.rmtree(path)
        node.stop()
        result = node.files("import", root, code=None)
        expect("again, without a node", (result.returncode, result.stdout.splitlines()[-1]),
               (FOUND, "1 files imported (8.8 KB), 6 present already, 1 refused, 0 unreadable"))
        expect_in("the refusal", result.stdout, f"refused: /taken ({wormfs.folder_of('/taken')}): /taken exists")
        expect("the file that was lost", node.retrieve(lost), lost_data)


def check_moving(program, folder):
    """The steps of docs/files-wormfs.md."""
    root, data = f"{folder}/data/chunks", content(100_000)
    wormfs.create(root)
    file, _ = wormfs.store(root, "/moved", data)
    for path in glob.glob(f"{root}/*/*/*"):
        os.utime(path, (0, 0))
    before = snapshot(root)
    write(f"{folder}/config/storage_node.yaml", PLAIN)
    with Node(program, folder, "-c", "config/storage_node.yaml") as node:
        expect("the import", node.files("import", "data/chunks"), "1 files imported (97.7 KB), 0 present already, 0 refused, 0 unreadable\n")
        node.start()
        remote = Node(program, folder, "--node", node.address, "--key-file", "data/varve/identities/local.psk")
        second, _ = wormfs.store(root, "/second", b"second")
        before = snapshot(root)
        outcomes = {id: line["outcome"] for id, line in import_files(remote, "data/chunks", 0).items()}
        expect("a repeated import, with --node", outcomes, {file: "present", second: "imported"})
        node.files("repair", "--orphans")
        expect("the content", node.retrieve(file), data)
        node.files("delete", "-f", file)
        expect_in("a deleted file keeps its id", import_files(node, "data/chunks", FOUND)[file]["note"], "a deleted file has the id")
        write(f"{folder}/varve.yaml", Node(program, folder, *node.options).run("config", "show", "--format", "yaml"))
    expect_in("the converted configuration", Node(program, folder, "-c", "varve.yaml").files("restore"), file)
    other = Node(program, folder, "--data", "other", "--set", "files.disks={a: {path: data/chunks}}")
    expect_in("WormFS's directory as a disk", other.files("list", code=CONFIGURATION), "has chunks of WormFS")
    expect("WormFS's chunks are unchanged", (snapshot(root) == before, glob.glob(f"{root}/.*")), (True, []))


def check_unusable_policy(program, folder):
    """The cluster accepts a policy without parity, which files cannot have."""
    with Node.with_disks(program, folder, 6) as node:
        node.files("list")
        node.run("cluster", "policy", "set", "/bare", "-k", "2", "-m", "0")
        node.start().store("/bare/file", content(5000))
        expect("chunks and warnings", (len(node.chunks()), len(node.lines("policy ignored"))), (6, 1))


def check_scenarios(program, folder):
    with Node.with_disks(program, folder, 6, "files.stripe=64KiB", "files.file_size_maximum=2MiB").start() as node:
        check_empty(node)
        check_one_file(node)
        check_errors(node)
        check_restart(node, check_many_files(node))
        check_past(node)
        check_damage(node)


def main():
    with tempfile.TemporaryDirectory(prefix="varve-files-") as folder:
        for check in (check_scenarios, check_unusable_policy, check_configuration, check_import, check_moving):
            check(sys.argv[1], f"{folder}/{check.__name__}")
    print("files commands: ok")


if __name__ == "__main__":
    main()
