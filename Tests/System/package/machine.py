"""A Debian machine with systemd as its process 1, and the blocks of the guides that are pasted into it."""

import re
import shutil
from pathlib import Path

from ..harness import PATIENCE, ROOT, Process, run


def guide(page, heading):
    """The shell blocks of a section of a page for operators."""
    section = re.split(r"\n##+ ", (ROOT / "docs/operating" / page).read_text().split(f"## {heading}\n")[1])[0]
    blocks = re.findall(r"(?ms)^```sh\n(.*?)^```", section)
    assert blocks
    return blocks


class Machine:
    """Its host name is that of its folder. `root` and `home` are its directories as the test sees them."""

    def __init__(self, debian, folder, host=None):
        folder.mkdir()
        network = host.prefix if host else ["unshare", "--net"]
        self.folder = folder
        self.process = Process([*network, Path(__file__).with_name("boot"), debian, folder], folder / "boot.log")
        self.pid = self.process.wait_until("process 1", lambda: (folder / "pid").read_text().strip(), ignoring=OSError)
        self.root = Path(f"/proc/{self.pid}/root")
        self.home = self.root / "root"
        self.wait_until("systemctl is-active multi-user.target")

    def command(self, script):
        environment = ["PATH=/usr/local/bin:/usr/sbin:/usr/bin", "HOME=/root", "DEBIAN_FRONTEND=noninteractive"]
        shell = ["bash", "-e", "-o", "pipefail", "-c", script]
        return ["nsenter", "--all", "--target", self.pid, "env", "-i", "--chdir=/root", *environment, *shell]

    def run(self, script, code=0):
        __tracebackhide__ = True
        return run(self.command(script), code=code, seconds=10 * PATIENCE)

    def wait_until(self, script):
        self.process.wait_until(script, lambda: self.run(script, code=None).returncode == 0)

    def varve(self, arguments):
        return self.run(f"sudo -u varve varve {arguments} --data /var/lib/varve").stdout

    def property(self, name, unit="varve"):
        return self.run(f"systemctl show --value --property {name} {unit}").stdout.strip()

    def receive_package(self, package):
        self.run("rm -f varve_*.deb")
        shutil.copy(package, self.home)

    def close(self):
        """Cuts the power: no service gets to stop."""
        if self.process.returncode is not None:
            return
        (self.folder / "journal.log").write_text(self.run("journalctl", code=None).stdout)
        self.process.terminate()
        self.process.wait(PATIENCE)
