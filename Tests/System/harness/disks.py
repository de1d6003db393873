"""Real disks that can be filled, frozen and cut off from power: ext4 on loop devices. Tests declare `needs("loop")`."""

import contextlib
import fcntl
import os
import struct
import subprocess
from pathlib import Path

from .process import run
from .waiting import PATIENCE, wait

FIBMAP, FIFREEZE, FITHAW, EXT4_IOC_SHUTDOWN = 1, 0xC0045877, 0xC0045878, 0x8004587D
EXT4_GOING_FLAGS_NOLOGFLUSH = 2
# This runs when its input ends, and so also after a test run that was killed. Not even SIGKILL ends a write to a frozen disk.
CLEANUP = 'read -r _; if mountpoint -q "$0"; then fsfreeze --unfreeze "$0" 2>/dev/null; umount --lazy "$0"; fi'

MEMORY, MEMORY_BYTES_MINIMUM = "/dev/shm", 4 << 30

created = []


def memory_folder():
    """A folder in memory with enough space for the data of the tests, in which programs can run, or None."""
    status = os.statvfs(MEMORY)
    is_usable = status.f_bavail * status.f_frsize >= MEMORY_BYTES_MINIMUM and not status.f_flag & os.ST_NOEXEC
    return MEMORY if is_usable else None


class LoopDisk:
    """An empty ext4 of `size` bytes that is mounted at `path`, until the test is done with the folder that contains it.

    No blocks are reserved for root. The image beside `path` is sparse. Each disk of a node takes about 1000 inodes and 4 MiB.
    """

    def __init__(self, path, size=256 << 20, inodes=None):
        self.path = Path(path).absolute()
        self.image = self.path.with_name(f"{self.path.name}.img")
        self.path.mkdir(parents=True, exist_ok=True)
        with open(self.image, "xb") as image:
            image.truncate(size)
        options = ["-b", 4096, "-m", 0, "-E", "lazy_itable_init=1,lazy_journal_init=1", *(["-N", inodes] if inodes else [])]
        run(["mkfs.ext4", "-q", *options, self.image])
        self.cleanup = subprocess.Popen(["sh", "-c", CLEANUP, self.path], stdin=subprocess.PIPE, start_new_session=True)
        created.append(self)
        self.mount()
        (self.path / "lost+found").rmdir()
        self.sync()

    def mount(self):
        # The kernel detaches the loop device when the file system is unmounted.
        run(["mount", "-o", "loop,noinit_itable", self.image, self.path])

    def unmount(self, lazily=False):
        """Leaves an empty directory, like a disk that is away. Only `lazily` may a process have a file open on the disk."""
        # This fails after a cut, when there is nothing left to write.
        run(["sync", "--file-system", self.path], code=None)
        # The disk may stay busy for a moment after a node is killed, as while its etcd ends.
        wait("the disk to be unused", lambda: run(["umount", *["--lazy"] * lazily, self.path]), ignoring=AssertionError)
        # A mount namespace of another test may keep the file system alive, and the next mount would share it with its cache.
        if run(["losetup", "--associated", self.image]).stdout:
            copy = self.image.with_suffix(".copy")
            run(["cp", "--sparse=always", self.image, copy])
            copy.replace(self.image)

    def remount(self, lazily=False):
        """Brings the disk back after `cut_power`, with only what had reached the device."""
        self.unmount(lazily)
        self.mount()

    def sync(self):
        """Makes all that was written to this disk survive `cut_power`."""
        run(["sync", "--file-system", self.path])

    def written_bytes(self):
        """The bytes that the device has got since it was attached."""
        self.sync()
        device = self.path.stat().st_dev
        return int(Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat").read_text().split()[6]) * 512

    def lose_write(self, path, offset=0):
        """Leaves a block of a file in the kernel's cache only, as a write does that the device has failed."""
        with open(path, "rb") as file, open(self.image, "r+b") as image:
            os.fsync(file.fileno())
            (block,) = struct.unpack("i", fcntl.ioctl(file, FIBMAP, struct.pack("i", offset // 4096)))
            assert block > 0
            os.pwrite(image.fileno(), bytes(4096), block * 4096)

    def freeze(self):
        """Makes writes hang until `thaw`. Reads go on. A process that hangs cannot be killed, so prefer `frozen`."""
        with self.opened() as descriptor:
            fcntl.ioctl(descriptor, FIFREEZE, 0)

    def thaw(self):
        with self.opened() as descriptor:
            fcntl.ioctl(descriptor, FITHAW, 0)

    @contextlib.contextmanager
    def frozen(self):
        self.freeze()
        try:
            yield
        finally:
            self.thaw()

    @contextlib.contextmanager
    def opened(self):
        descriptor = os.open(self.path, os.O_RDONLY | os.O_DIRECTORY)
        try:
            # Otherwise the caller would freeze or shut down the machine's own file system.
            assert os.fstat(descriptor).st_dev != self.path.parent.stat().st_dev, f"{self.path} is not mounted"
            yield descriptor
        finally:
            os.close(descriptor)


def cut_power(disks, processes=()):
    """Ends the processes, and drops all that the disks have not written to their devices. They fail each call until `remount`."""
    # The processes end first, so that none sees one disk fail while another still works.
    for process in processes:
        process.kill()
    with contextlib.ExitStack() as stack:
        for descriptor in [stack.enter_context(disk.opened()) for disk in disks]:
            fcntl.ioctl(descriptor, EXT4_IOC_SHUTDOWN, struct.pack("I", EXT4_GOING_FLAGS_NOLOGFLUSH))


def release_disks(folder):
    """Thaws and unmounts the disks in a folder."""
    for disk in reversed([disk for disk in created if disk.path.is_relative_to(folder)]):
        created.remove(disk)
        disk.cleanup.communicate(b"\n", PATIENCE)
