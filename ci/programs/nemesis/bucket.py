"""The bucket of a run: a directory that all nodes share, and its faults (see faults.py)."""

import contextlib
import pathlib

from programs.nemesis import damage
from programs.nemesis.history import Fault

SETTINGS = {
    "remote.storage.chunk.bytes": 65536,
    "remote.storage.upload.interval.ms": 1000,
    "remote.storage.delete.interval.ms": 20_000,
    "backup.interval.ms": 15_000,
}
# The records that a fault has held up are only in the bucket soon after its end.
TIERING = {"remote.storage.enable": "true", "local.retention.ms": "8000"}
DAMAGED_SHARE, DAMAGED_COUNT_MAX = 0.3, 500


class Bucket:
    def __init__(self, parent, settings=()):
        self.home = self.directory = pathlib.Path(parent, "bucket")
        self.url = f"file://{self.home}"
        self.settings = {"remote.storage.url": self.url, **SETTINGS, **dict(settings)}
        # Faults of one kind may overlap.
        self.outages, self.damaged = 0, set()

    def count_outages(self, change):
        """Moves the directory away while there is an outage."""
        self.outages += change
        self.directory = self.directory.rename(self.home.with_suffix(".away") if self.outages else self.home)

    def sound_chunks(self):
        return sorted({path.relative_to(self.directory) for path in self.directory.glob("*/chunks/*/*")} - self.damaged)


@contextlib.contextmanager
def down(cluster, chance):
    cluster.bucket.count_outages(+1)
    try:
        yield Fault("the bucket is down", [], is_visible=False)
    finally:
        cluster.bucket.count_outages(-1)


@contextlib.contextmanager
def chunks(cluster, chance):
    """Damages some chunks. Afterwards they are put back, as an operator would do from their earlier versions."""
    bucket, contents = cluster.bucket, {}
    sound = bucket.sound_chunks()
    for key in chance.sample(sound, min(round(DAMAGED_SHARE * len(sound)), DAMAGED_COUNT_MAX)):
        # The cluster deletes the chunks that no tier has taken.
        with contextlib.suppress(FileNotFoundError):
            contents[key] = (bucket.directory / key).read_bytes()
            chance.choice(damage.HARMS)(bucket.directory / key, chance.randrange(len(contents[key])))
    bucket.damaged |= contents.keys()
    try:
        yield Fault(f"{len(contents)} chunks are damaged, short or missing", [], is_visible=False)
    finally:
        for key, content in contents.items():
            (bucket.directory / key).parent.mkdir(exist_ok=True)
            (bucket.directory / key).write_bytes(content)
        bucket.damaged -= contents.keys()


FAULTS = {"bucket": down, "chunks": chunks}
