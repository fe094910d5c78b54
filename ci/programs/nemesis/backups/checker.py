"""The rules that a restored cluster keeps. Pure. A place is a pair of a topic and a partition.

The reference is the final state of the original cluster, which the other checks compare with the ledgers.
"""

import collections
import copy
import itertools
from dataclasses import dataclass, field

from programs.nemesis.transactions.checker import COMMITTED, name_of

CHECKS = {
    "restore": "a backup restores with all earlier records, whole transactions and the positions of the groups",
    "tiers": "old records leave the disks, and a fetch gets them or a retriable error",
}

# `number` names the backup. `began` and `ended` are the times of its request and its response, by the monotonic clock.
Backup = collections.namedtuple("Backup", "number began ended")


@dataclass
class State:
    """The view of new `read_committed` consumers, when no transaction is open."""

    # Place -> its records, each with an offset, a key and a value.
    logs: dict
    # Place -> its high watermark.
    ends: dict
    # Group -> place -> the committed offset.
    offsets: dict


@dataclass
class Promises:
    """The facts of a run against which each backup is judged."""

    original: State
    # Place -> the calls that have shown a high watermark.
    watermarks: dict
    # Place -> its ledger, for the partitions in which compaction removes records.
    keys: dict
    # The time from which no client has changed anything.
    idle_since: float
    transactions: list = field(default_factory=list)
    # The group of each consume-transform-produce loop -> the topics of its input and of its output.
    loops: dict = field(default_factory=dict)
    # The dead-letter topics of queues.
    dead_letters: tuple = ()

    def violations(self, restored, began):
        """Yields the texts of the violations of a backup that was requested at the time `began`."""
        yield from self.early_ends(restored, began)
        yield from self.wrong_records(restored)
        yield from self.wrong_keys(restored)
        yield from self.torn_transactions(restored, began)
        yield from self.wrong_positions(restored, began)
        yield from self.inexact_copies(restored)

    def early_ends(self, restored, began):
        for place, final in self.original.ends.items():
            shown = [call.value for call in self.watermarks.get(place, []) if call.ended < began]
            if restored.ends[place] < (floor := final if began >= self.idle_since else max(shown, default=0)):
                yield f"{name_of(place)} ends at {restored.ends[place]}, and had {floor} offsets before"

    def wrong_records(self, restored):
        # The rules of transactions and loops judge the missing records of these topics.
        transactional = {write.place[0] for one in self.transactions for write in one.writes}
        transactional |= {target for _, target in self.loops.values()}
        for place in sorted(self.original.logs.keys() - self.keys.keys()):
            end = min([restored.ends[place], *(resumed := self.resumed_letters(restored, place))])
            wanted = {record for record in self.original.logs[place] if record.offset < end}
            if foreign := {record for record in restored.logs[place] if record.offset not in resumed} - wanted:
                yield f"{name_of(place)} has {len(foreign)} records that the original lacks, from offset {min(foreign).offset} on"
            if place[0] not in transactional and (missing := wanted - set(restored.logs[place])):
                yield f"{name_of(place)} lacks {len(missing)} records, from offset {min(missing).offset} on"

    def resumed_letters(self, restored, place):
        """Returns the offsets of the dead letters that the restored cluster has written by itself. It finishes the jobs
        that were being archived during the backup (rule S11), so its log may end with letters that the original has at
        other offsets.
        """
        if place[0] not in self.dead_letters:
            return set()
        backed_up = {record for record in self.original.logs[place] if record.offset < restored.ends[place]}
        tail = list(itertools.dropwhile(backed_up.__contains__, restored.logs[place]))
        letters = {(record.key, record.value) for record in self.original.logs[place]}
        return (
            {record.offset for record in tail}
            if all((record.key, record.value) in letters for record in tail)
            else set()
        )

    def wrong_keys(self, restored):
        for place, whole in self.keys.items():
            ledger = copy.copy(whole)
            ledger.records = whole.records[: restored.ends[place]]
            if fault := ledger.check_state(restored.logs[place]):
                yield f"{name_of(place)}: {fault}"

    def torn_transactions(self, restored, began):
        visible = {(place, record.value) for place, records in restored.logs.items() for record in records}
        for one in self.transactions:
            count = sum((write.place, write.value.encode()) in visible for write in one.writes)
            if count < len(one.writes) and (count or (one.result == COMMITTED and one.ended < began)):
                yield f"transaction {one.name} ({one.result}) has {count} of {len(one.writes)} values"

    def wrong_positions(self, restored, began):
        for group, offsets in restored.offsets.items():
            for place, offset in offsets.items():
                if offset > restored.ends[place]:
                    yield f"group {group} is at {offset}, and {name_of(place)} ends at {restored.ends[place]}"
            if began >= self.idle_since and offsets != self.original.offsets[group]:
                yield f"group {group} has the offsets {offsets}, and not {self.original.offsets[group]}"

    def inexact_copies(self, restored):
        for group, (source, target) in self.loops.items():
            for place in (place for place in restored.logs if place[0] == source):
                position = restored.offsets[group].get(place, 0)
                wanted = [record.value for record in restored.logs[place] if record.offset < position]
                if (found := [record.value for record in restored.logs[target, place[1]]]) != wanted:
                    yield f"group {group} has {len(found)} copies of the {len(wanted)} values of {name_of(place)} before its offset"
