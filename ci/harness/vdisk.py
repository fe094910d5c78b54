"""A disk with ext4 that can stall or lose its power under a real process: tools/vdisk as a child process."""

import os
import socket
import subprocess

from harness import command
from harness.program import Child

# Settings with which a broker fits on such a disk.
SETTINGS = {"journal.bytes.max": "64MiB"}
# The package with the `mkfs` of each file system.
PACKAGES = {"ext4": "e2fsprogs", "xfs": "xfsprogs", "btrfs": "btrfs-progs"}


class Disk(Child):
    """A disk that is mounted during a `with` block. All files on it must be closed before the block ends."""

    def __init__(self, program, directory, *flags):
        self.command = [program, "run", "--stop-with-stdin", "--size", "4GiB", "--dir", directory, *map(str, flags)]
        self.mount, self.control = os.path.join(directory, "mnt"), os.path.join(directory, "control")

    def __enter__(self):
        # In a process group of its own, the disk outlives Ctrl-C until the brokers on it have ended.
        self.process = subprocess.Popen(
            self.command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, start_new_session=True
        )
        if not self.process.stdout.readline().startswith(b"ouzel-vdisk ready"):
            raise RuntimeError("ouzel-vdisk did not create a disk; see its error above")
        return self

    def __exit__(self, *_):
        self.stop()

    def ask_to_end(self):
        self.process.stdin.close()

    def send(self, line):
        """Runs a command of `ouzel-vdisk send`. Returns the response."""
        with socket.socket(socket.AF_UNIX) as connection, connection.makefile() as responses:
            connection.connect(self.control)
            connection.sendall(f"{line}\n".encode())
            status, _, rest = responses.readline().strip().partition(" ")
        if status != "ok":
            raise RuntimeError(f"the disk refused `{line}`: {rest}")
        return rest


def missing(file_system="ext4"):
    """Returns the privilege that this machine lacks for such a disk, or None. Installs the programs for the disk."""
    if os.geteuid() != 0:
        return "this needs root, to mount file systems"
    if not os.path.exists("/dev/fuse") or not os.path.exists("/dev/loop-control"):
        return "this machine has no /dev/fuse or no loop devices"
    # A kernel lists a module only after it has loaded it.
    subprocess.run(f"modprobe {file_system}", shell=True, capture_output=True)
    with open("/proc/filesystems") as known:
        if file_system not in known.read().split():
            return f"this kernel has no {file_system}"
    # If one of them stays missing, the disk fails to start.
    command.prepared("install_programs", f"mkfs.{file_system}:{PACKAGES[file_system]}", "losetup:mount")
    return None
