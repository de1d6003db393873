"""The image, and processes that run from it as a container engine would start them."""

import json
import os
import shlex
import signal
from pathlib import Path

from ..harness import PATIENCE, ROOT, Process, run
from ..harness.installed import INSTALLATION_PATIENCE

USER = 10001


class Image:
    def __init__(self, folder, debian, dist):
        def buildah(*arguments):
            storage = ["--root", folder / "storage", "--runroot", folder / "run", "--storage-driver", "overlay"]
            return run(["buildah", *storage, *arguments], seconds=INSTALLATION_PATIENCE).stdout.strip()

        base = buildah("from", "scratch")
        run(["cp", "--archive", f"{debian}/.", buildah("mount", base)], seconds=INSTALLATION_PATIENCE)
        buildah("commit", "--rm", base, "localhost/debian")
        options = ["--isolation=chroot", "--format=docker", "--pull-never", f"--build-context=packages={dist}"]
        options += ["--build-arg=DEBIAN_IMAGE=localhost/debian", "--build-arg=REVISION=abc"]
        buildah("build", *options, "-f", ROOT / "ops/container/Dockerfile", "-t", "varve", ROOT)
        self.settings = json.loads(buildah("inspect", "--type=image", "varve"))["Docker"]["config"]
        self.root = Path(buildah("mount", buildah("from", "--pull-never", "varve")))


def volume(path, owner=(USER, 0), mode=0o770):
    """A directory with the owner and the mode of the image's, which Docker gives to a new volume."""
    if not path.exists():
        path.mkdir(parents=True)
        os.chown(path, *owner)
        path.chmod(mode)
    return path


class Container:
    """The image's program as process 1 on a `Host`, with a read-only root and no capabilities. `mounts` has sources by target."""

    def __init__(self, image, folder, host, mounts, environment=None, arguments=None, user=None):
        self.image, self.host, self.user = image, host, user or image.settings["User"]
        self.variables = [*image.settings["Env"], *(f"{name}={value}" for name, value in (environment or {}).items())]
        self.root, targets = folder / "root", folder / "targets"
        self.root.mkdir(parents=True, exist_ok=True)
        steps = [["mount", "-t", "overlay", "-o", f"ro,lowerdir={targets}:{image.root}", "overlay", self.root]]
        for target, source in ({path: Path(path) for path in ("/proc", "/dev/null", "/dev/urandom")} | mounts).items():
            point = targets / target.lstrip("/")
            (point if source.is_dir() else point.parent).mkdir(parents=True, exist_ok=True)
            point.touch()
            steps.append(["mount", "--bind", source, f"{self.root}{target}"])
        steps.append(["exec", *self.confined([*image.settings["Entrypoint"], *(arguments or image.settings["Cmd"])])])
        script = "\n".join(shlex.join(map(str, step)) for step in steps)
        namespaces = [*host.prefix, "unshare", "--pid", "--fork", "--mount-proc"]
        self.process = Process([*namespaces, "sh", "-ec", script], folder / "container.log")

    def confined(self, command):
        user, group = self.user.split(":")
        enter = ["unshare", "--root", self.root, "--wd", self.image.settings["WorkingDir"], "--setuid", user, "--setgid", group]
        return ["env", "-i", *self.variables, "setpriv", "--no-new-privs", *enter, *command]

    @property
    def pid(self):
        return int(self.process.wait_until("process 1", lambda: run(["pgrep", "-P", self.process.pid], code=None).stdout))

    def run(self, *command, code=0):
        __tracebackhide__ = True
        enter = ["nsenter", "--target", self.pid, "--net", "--pid", "--mount"]
        return run([*enter, *self.confined(command)], code=code, seconds=3 * PATIENCE)

    def wait_until_healthy(self):
        kind, *check = self.image.settings["Healthcheck"]["Test"]
        assert kind == "CMD", "the image has no shell"
        self.process.wait_until("its health check", lambda: self.run(*check, code=None).returncode == 0, 3 * PATIENCE)

    def stop(self):
        os.kill(self.pid, signal.SIGTERM)
        self.process.finish()
