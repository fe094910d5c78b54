"""A file system on a loop device, which can have the limits of a cloud volume.

The kernel limits a cgroup, not a device. So this process enters the limited cgroup, and its later children inherit it.

- With cgroup v1, that is the root of `blkio`, because the kernel charges all write-back to the root.
- With cgroup v2, the root takes no limit. Write-back is charged to the cgroup that made the pages dirty, if the memory
  controller is there too. The commits of the file system's own journal are not limited.

Reads and writes each have the whole limit. The kernel grants a limit in slices of up to 100 ms, so a saturated volume
stalls for longer than a real one.
"""

import collections
import contextlib
import os
import subprocess
from pathlib import Path

from harness import command

Limits = collections.namedtuple("Limits", "bytes_per_s operations_per_s")
Counters = collections.namedtuple("Counters", "read_bytes written_bytes writes flushes")

BASIC_CLOUD = Limits(125_000_000, 3000)
# The package and the flags of each `mkfs`. A discard would punch holes into the image.
MKFS = {
    "ext4": ("e2fsprogs", ["-m0", "-b4096", "-Enodiscard,lazy_itable_init=0"]),
    "btrfs": ("btrfs-progs", ["--nodiscard"]),
}


class Unavailable(RuntimeError):
    """The privilege or the kernel feature that this machine lacks for a volume."""


class Volume:
    """A file system at `mount` during a `with` block. `nodes.Cluster` takes volumes as its `disks`. Start the processes
    that use a volume inside the block.
    """

    def __init__(self, mount, size_bytes, limits=None, file_system="ext4", mkfs_flags=()):
        self.mount, self.size_bytes, self.limits, self.file_system = str(mount), size_bytes, limits, file_system
        self.mkfs_flags = [*MKFS[file_system][1], *mkfs_flags]

    def __enter__(self):
        require(self.file_system)
        with contextlib.ExitStack() as stack:
            self.device = Path("/sys/block", self.attach())
            # A private mount namespace would keep the disks of other tests busy, with its copies of their mounts.
            # The unmount is lazy, because the ring of a killed broker holds its files a moment longer.
            stack.enter_context(finally_run('umount --lazy "$0"', self.mount))
            if self.limits:
                stack.enter_context(limited((self.device / "dev").read_text().strip(), self.limits))
            self.stack = stack.pop_all()
        return self

    def __exit__(self, *_):
        self.stack.close()

    def counters(self):
        return counters(self.device)

    def attach(self):
        """Makes and mounts the file system. Returns the name of its device. The unmount frees device and image."""
        image = Path(f"{self.mount}.image")
        os.makedirs(self.mount, exist_ok=True)
        try:
            # With holes in the image, each flush would also commit the journal of the host's file system.
            run(
                "dd",
                "if=/dev/zero",
                f"of={image}",
                "bs=1M",
                f"count={self.size_bytes >> 20}",
                "oflag=direct",
                "status=none",
            )
            device = run("losetup", "--find", "--show", "--direct-io=on", image).strip()
        finally:
            image.unlink(missing_ok=True)

        try:
            run(f"mkfs.{self.file_system}", "-q", *self.mkfs_flags, device)
            run("mount", device, self.mount)
        finally:
            run("losetup", "--detach", device)
        return os.path.basename(device)


def counters(device):
    """Returns the counters of a whole disk, which is given as its directory in /sys."""
    fields = [int(field) for field in Path(device, "stat").read_text().split()]
    return Counters(512 * fields[2], 512 * fields[6], fields[4], fields[15])


def require(file_system):
    """Installs the programs for a volume, or raises Unavailable."""
    # A new namespace needs the same capability as a mount.
    if (
        not os.path.exists("/dev/loop-control")
        or subprocess.run(["unshare", "--uts", "true"], capture_output=True).returncode
    ):
        raise Unavailable("this needs loop devices, and the privilege to mount file systems")

    # A kernel lists a module only after it has loaded it.
    subprocess.run(f"modprobe {file_system}", shell=True, capture_output=True)
    if file_system not in Path("/proc/filesystems").read_text().split():
        raise Unavailable(f"this kernel has no {file_system}")
    command.prepared("install_programs", f"mkfs.{file_system}:{MKFS[file_system][0]}", "losetup:mount")


@contextlib.contextmanager
def limited(device, limits):
    """Limits this process and its later children on a device, which is given as MAJOR:MINOR."""
    with contextlib.ExitStack() as stack:
        try:
            version, root, own = hierarchy()
            group = root if version == 1 else stack.enter_context(child_group(root))
            for file, rule, removal in rules(version, limits):
                # A rule would otherwise slow down the next user of the loop device.
                stack.enter_context(finally_run('echo "$0" >"$1"', f"{device} {removal}", group / file))
                (group / file).write_text(f"{device} {rule}")

            (group / "cgroup.procs").write_text("0")
            stack.callback((own / "cgroup.procs").write_text, "0")
        except OSError as error:
            raise Unavailable(f"this machine's cgroups take no limit: {error}") from error
        yield


def hierarchy():
    """Returns the version and the root of the cgroups that limit I/O, and the cgroup of this process there."""
    own = dict(line.split(":", 2)[1:] for line in Path("/proc/self/cgroup").read_text().splitlines())
    for _, root, kind, options, *_ in map(str.split, Path("/proc/mounts").read_text().splitlines()):
        # Only the true root has a release agent. The top of a container's hierarchy does not get the write-back.
        if kind == "cgroup" and "blkio" in options.split(",") and Path(root, "release_agent").exists():
            return 1, Path(root), Path(root + own["blkio"])
        if kind == "cgroup2" and {"io", "memory"} <= set(Path(root, "cgroup.controllers").read_text().split()):
            return 2, Path(root), Path(root + own[""])
    raise Unavailable("a limit for write-back needs the root of blkio in cgroup v1, or io and memory in cgroup v2")


@contextlib.contextmanager
def child_group(root):
    """Yields the cgroup that all volumes of this process share."""
    (root / "cgroup.subtree_control").write_text("+io +memory")
    group = root / f"ouzel-volumes-{os.getpid()}"
    group.mkdir(exist_ok=True)
    # The removal fails until the last volume has left the cgroup.
    with finally_run('rmdir "$0" 2>/dev/null', group):
        yield group


def rules(version, limits):
    """Yields the file of each rule, its text, and the text that removes it."""
    for direction in ("read", "write"):
        for unit, value in (("bps", limits.bytes_per_s), ("iops", limits.operations_per_s)):
            if version == 1:
                yield f"blkio.throttle.{direction}_{unit}_device", value, 0
            else:
                yield "io.max", f"{direction[0]}{unit}={value}", f"{direction[0]}{unit}=max"


def finally_run(script, *arguments):
    """Returns a context that runs a shell script at its end, or when this process is killed."""
    return subprocess.Popen(
        ["sh", "-c", f"read -r _; {script}", *arguments], stdin=subprocess.PIPE, start_new_session=True
    )


def run(*words):
    return subprocess.run(words, stdout=subprocess.PIPE, text=True, check=True).stdout
