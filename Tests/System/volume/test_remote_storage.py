"""Volumes whose data is in an S3 service that checks signatures, and objects that are fetched from there into needles."""

import json
import random
import signal
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest

from ..harness import ROOT, VARVE, Process, free_port, run, wait
from ..harness.s3 import S3
from ..harness.seaweedfs import Master, S3Gateway, passive_master
from .buckets import connect
from .servers import CHECKING_ENDPOINTS, COOKIE, MIB, OTHER, Server, Volume, fails, shell
from .volume_map import EVENT_LOG, varve, wait_for_map

BUCKET = "volumes"
TEXTS = ["this is 1", "this is 2", "this is 3"]


def start_seaweed(folder):
    master, key = Master(folder / "master"), ("AKIDVARVE", "a/secret+of=forty/characters+with=signs+")
    Server(folder / "volume", "seaweed", master, "-max=100")
    return S3Gateway(folder / "gateway", master, key).port, key


def start_moto(folder):
    # It requires signatures after the three requests that create the user.
    port = S3(folder / "moto").start({"INITIAL_NO_AUTH_ACTION_COUNT": 3}).port
    users = connect(port, service="iam")
    users.create_user(UserName="varve")
    policy = {"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Action": "*", "Resource": "*"}]}
    users.put_user_policy(UserName="varve", PolicyName="all", PolicyDocument=json.dumps(policy))
    key = users.create_access_key(UserName="varve")["AccessKey"]
    return port, (key["AccessKeyId"], key["SecretAccessKey"])


class Store:
    def __init__(self, folder, start_service):
        folder.mkdir()
        self.folder, (self.port, self.key) = folder, start_service(folder)
        self.url, self.client = f"http://127.0.0.1:{self.port}", connect(self.port, self.key)
        self.client.create_bucket(Bucket=BUCKET)

    def objects(self):
        return [item["Key"] for item in self.client.list_objects_v2(Bucket=BUCKET).get("Contents", [])]

    def uploads(self):
        return self.client.list_multipart_uploads(Bucket=BUCKET).get("Uploads", [])


@pytest.fixture(scope="module", params=[start_seaweed, pytest.param(start_moto, marks=pytest.mark.long)], ids=["gateway", "moto"])
def service(request, module_folder):
    return Store(module_folder / str(request.param_index), request.param)


@pytest.fixture
def store(service):
    """The service with an empty bucket."""
    for key in service.objects():
        service.client.delete_object(Bucket=BUCKET, Key=key)
    return service


def master_with_storage(folder, port, key):
    settings = f"""
        [storage.backend.s3.default]
        enabled = true
        aws_access_key_id = "{key[0]}"
        aws_secret_access_key = "{key[1]}"
        region = "us-east-1"
        bucket = "{BUCKET}"
        endpoint = "http://127.0.0.1:{port}"
    """
    return passive_master(folder, settings)


@pytest.fixture(scope="module")
def master(service):
    return master_with_storage(service.folder / "with-key", service.port, service.key)


@pytest.fixture(scope="module")
def master_without_key(service):
    return master_with_storage(service.folder / "without-key", service.port, ("", ""))


# MARK: Volumes in remote storage


def move_away(volume):
    volume.call("VolumeTierMoveDatToRemote", destination_backend_name="s3.default")


def move_back(volume):
    volume.call("VolumeTierMoveDatFromRemote")


def remote_volume(server):
    volume = server.allocate().upload_all(TEXTS)
    volume.call("VolumeMarkReadonly", can_delete=True)
    move_away(volume)
    return volume


def test_moves_report_errors(start, kind):
    volume = start(kind).allocate("c")
    for collection, error in ("d", "unexpected input: d"), ("c", "destination missing not found"):
        with fails(error):
            volume.call("VolumeTierMoveDatToRemote", collection=collection, destination_backend_name="missing")
    for collection, error in ("d", "unexpected input: d"), ("c", "already on local disk"):
        with fails(error):
            volume.call("VolumeTierMoveDatFromRemote", collection=collection)
    volume.server.set_maintenance(True)
    with fails("maintenance mode"):
        volume.call("VolumeTierMoveDatToRemote", collection="c", destination_backend_name="missing")


def test_remote_volume_is_served_and_moved_back(store, start, kind):
    def check_reads():
        volume.check(TEXTS)
        part, head = volume.get(1, headers={"Range": "bytes=5-6"}), volume.ask("HEAD", 1)
        assert (part.status, part.text, head.status, head["content-length"]) == (206, "is", 200, "9")

    volume = remote_volume(start(kind))
    [file] = volume.call("ReadVolumeFileStatus").volume_info.files
    assert not volume.path(".dat").exists() and store.objects() == [file.key]
    assert (file.backend_type, file.backend_id, file.extension) == ("s3", "default", ".dat")
    # A second move has no effect.
    move_away(volume)
    check_reads()
    volume.server.restart()
    check_reads()
    assert (volume.delete(2).status, volume.get(2).status) == (202, 404)
    volume.upload(4, "no", status=500)
    move_back(volume)
    assert volume.path(".dat").exists() and store.objects() == []
    volume.call("VolumeMarkWritable")
    volume.upload(4, "new")
    volume.server.restart()
    volume.check([*TEXTS, "new"], deleted=[2])


@pytest.mark.parametrize("place", ["environment", "file"])
def test_key_of_aws_tools_is_used_if_the_master_has_none(store, start, kind, master_without_key, folder, place):
    env = {"AWS_ACCESS_KEY_ID": store.key[0], "AWS_SECRET_ACCESS_KEY": store.key[1]}
    if place == "file":
        (folder / "credentials").write_text("[default]\n" + "".join(f"{name.lower()} = {value}\n" for name, value in env.items()))
        env = {"AWS_SHARED_CREDENTIALS_FILE": folder / "credentials"}
    remote_volume(start(kind, master=master_without_key, env=env)).check(TEXTS)


def test_server_without_any_key_does_not_start(master_without_key, folder):
    flags = ["-ip=127.0.0.1", f"-port={free_port()}", f"-dir={folder}", f"-master={master_without_key.address}"]
    result = run(["env", "-i", "AWS_EC2_METADATA_DISABLED=true", VARVE, "volume", *flags], code=69)
    assert "[storage.backend.s3.default] in master.toml: there is no access key" in result.stderr


@pytest.mark.parametrize("kind", OTHER)
def test_each_implementation_serves_a_volume_that_the_other_has_moved(store, start, kind):
    volume = remote_volume(start(kind))
    assert volume.delete(2).status == 202
    volume.check(TEXTS, deleted=[2])
    volume.server.stop()
    volume = volume.on(start(OTHER[kind], f"-dir={volume.server.disk}"))
    volume.check(TEXTS, deleted=[2])
    assert volume.delete(3).status == 202
    move_back(volume)
    volume.check(TEXTS, deleted=[2, 3])
    assert store.objects() == []


def test_object_is_deleted_with_its_volume_unless_it_is_kept(store, start, kind):
    server = start(kind)
    for keeps in True, False:
        remote_volume(server).call("VolumeDelete", keep_remote_data=keeps)
        assert len(store.objects()) == 1


def test_remote_volume_is_copied_without_its_data(start, kind):
    """The shell does this when it balances servers."""
    volume = remote_volume(start(kind))
    copy = volume.copy_to(start(OTHER[kind]))
    volume.call("VolumeDelete", keep_remote_data=True)
    assert not copy.path(".dat").exists()
    copy.check(TEXTS)
    move_back(copy)
    copy.check(TEXTS)


def test_shell_moves_volumes(store, start, kind, master):
    volume = start(kind).allocate().upload_all(TEXTS).wait_until_registered()
    for command, objects in ("upload -dest=s3.default", 1), ("download", 0):
        output = shell(master, f'volume.tier.{command} -volumeId={volume.id} -collection=""')
        assert len(store.objects()) == objects, output
        volume.check(TEXTS)


@pytest.mark.parametrize("number", [signal.SIGKILL, signal.SIGINT])
def test_interrupted_move_leaves_the_volume_unchanged(store, start, folder, number):
    port, script = free_port(), ROOT / "Tests/System/clients/stalling_proxy.py"
    proxy = Process([sys.executable, script, port, store.port, 12 * MIB], folder / "proxy.log", cwd=folder)
    proxy.wait_until("the proxy to listen", lambda: "listening" in proxy.output())
    server = start("varve", master=master_with_storage(folder / "master", port, store.key))
    volume, large = server.allocate().upload_all(TEXTS), random.randbytes(5 * MIB)
    for needle in range(10, 15):
        volume.put(needle, large)
    before = volume.path(".dat").read_bytes()
    with ThreadPoolExecutor() as pool:
        move = pool.submit(move_away, volume)
        proxy.wait_until("the upload to stall", lambda: "stalled" in proxy.output())
        server.stop(number)
        with fails():
            move.result()
    assert len(store.uploads()) == 1
    (folder / "go-on").touch()
    server.start()
    volume.check(TEXTS)
    assert volume.file(".dat") == before
    volume.upload(4, "new")
    wait("the incomplete upload to be removed", lambda: not store.uploads())
    move_away(volume)
    volume.check([*TEXTS, "new"])


def test_map_shows_remote_volumes(start):
    server = start("varve", EVENT_LOG)
    volume = server.allocate()
    wait_for_map(server, [(volume.id, "writable")])
    move_away(volume)
    wait_for_map(server, [(volume.id, "sealed")])
    wait("the map to name the store", lambda: "on a remote store" in varve(server.folder, f"volumes show {volume.id}"))
    move_back(volume)
    volume.call("VolumeMarkWritable")
    wait_for_map(server, [(volume.id, "writable")])


# MARK: Fetching objects, as filers request it


def s3_settings(url, key=("", "")):
    access = {"s3_access_key": key[0], "s3_secret_key": key[1]}
    return {"type": "s3", "s3_endpoint": url, "s3_region": "us-east-1", "s3_force_path_style": True, **access}


def fetch(volume, settings, needle=1, path="/a", size=4, **fields):
    fields |= {"remote_conf": {"name": "there", **settings}, "remote_location": {"name": "there", "bucket": BUCKET, "path": path}}
    return volume.call("FetchAndWriteNeedle", needle_id=needle, cookie=COOKIE, size=size, **fields)


def test_fetch_reports_errors(start, kind):
    volume = start(kind).allocate()
    with fails("not found volume id 9"):
        fetch(Volume(volume.server, 9), s3_settings(""))
    with fails("get remote client: make remote storage client there: remote storage type missing not found"):
        fetch(volume, {"type": "missing"})
    volume.server.set_maintenance(True)
    with fails("maintenance mode"):
        fetch(volume, {"type": "missing"})


def test_ranges_of_objects_are_fetched_and_replicated(store, start, kind):
    text, settings = "0123456789" * 100, s3_settings(store.url, store.key)
    store.client.put_object(Bucket=BUCKET, Key="dir/a b", Body=text)
    volume = start(kind).allocate()
    replica = start(kind).allocate(id=volume.id)
    assert fetch(volume, settings, 2, "/dir/a b", 1000).e_tag
    fetch(volume, settings, 1, "/dir/a b", 100, offset=105, replicas=[{"url": replica.server.address}])
    volume.check([text[105:205], text])
    replica.check([text[105:205]])
    with fails("read from remote"):
        fetch(volume, settings, 3, "/none")
    assert volume.get(3).status == 404


def test_objects_are_fetched_from_services_with_settings_of_their_own(store, start, kind):
    store.client.put_object(Bucket=BUCKET, Key="a", Body="text")
    volume, (id, secret) = start(kind).allocate(), store.key
    usual = {"access_key": id, "secret_key": secret}
    services = [
        ("b2", "backblaze", {"region": "us-west-002", "key_id": id, "application_key": secret}),
        ("contabo", "contabo", {"region": "eu2", **usual}),
        ("filebase", "filebase", usual),
        ("storj", "storj", usual),
        ("tencent", "tencent", {"secret_id": id, "secret_key": secret}),
        ("wasabi", "wasabi", {"region": "eu-central-1", **usual}),
    ]
    for needle, (service, prefix, settings) in enumerate(services, 1):
        settings = {f"{prefix}_{name}": value for name, value in {"endpoint": store.url, **settings}.items()}
        fetch(volume, {"type": service, **settings}, needle)
        assert volume.get(needle).text == "text", service


def test_fetch_rejects_internal_endpoints(start, master):
    volume = start("varve", CHECKING_ENDPOINTS).allocate()
    for url, reason in {
        f"http://127.0.0.1:{master.port}": "resolves to loopback address 127.0.0.1",
        f"http://localhost:{master.port}": "resolves to loopback address",
        "http://10.1.2.3": "resolves to private address 10.1.2.3",
        "http://[::ffff:10.1.2.3]/": "private address",
        "http://169.254.169.254/latest": "targets instance metadata service",
        "http://metadata.google.internal": "targets instance metadata service",
        "ftp://x": "must use http or https",
    }.items():
        with fails(f'reject remote endpoint: remote endpoint "{url}" ', reason):
            fetch(volume, s3_settings(url))
