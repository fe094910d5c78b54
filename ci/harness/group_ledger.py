"""The ledgers of a group's members, and the rules that they must keep. Pure: turns lists of events into faults.

hosts/member.py describes the events. Times are nanoseconds of one clock. For a killed member, `died` is the time of its
death.
"""

from dataclasses import dataclass, field

from harness.results import some

FOREVER = 1 << 63


@dataclass(eq=False)
class Member:
    name: str
    events: list = field(default_factory=list)
    died: int = FOREVER

    def owned(self):
        """Returns the partitions that the member owns now."""
        if self.died != FOREVER:
            return set()
        return next((set(event["at"]) for event in reversed(self.events) if event["e"] == "owns"), set())

    def periods(self):
        """Returns (place, start, end, generation in which the member got it) for every partition that the member ever
        owned.
        """
        found, since = [], {}
        for event in self.said("owns"):
            now = set(event["at"])
            for place in set(since) - now:
                start, generation = since.pop(place)
                found.append((place, start, event["t"], generation))
            for place in now:
                since.setdefault(place, (event["t"], event.get("generation")))
        return found + [(place, start, self.died, generation) for place, (start, generation) in since.items()]

    def closing_at(self):
        """Returns the time at which a member of librdkafka called `close()`. Other clients do not report that."""
        return next((event["t"] for event in self.said("closing")), FOREVER)

    def generation(self):
        """Returns the last known generation, or None if the client does not show it."""
        return next(
            (event["generation"] for event in reversed(self.said("owns")) if event.get("generation") is not None), None
        )

    def said(self, kind):
        return [event for event in self.events if event["e"] == kind]


@dataclass
class OvertakenCommit:
    """One partition of a commit from a revoke callback, which was rejected because its member had already rejoined.

    When librdkafka learns of a new partition or topic while a revoke callback is still pending, it rejoins without
    waiting for that callback (see `rd_kafka_cgrp_revoke_all_rejoin` in rdkafka_cgrp.c). Any broker then rejects the
    callback's commit, and may give the partition to another member before the callback returns.
    """

    name: str
    sent: int
    place: str
    offset: int


def processed(members, before=FOREVER):
    """Returns place -> offset after the last record that was processed before a time, up to the first gap."""
    ends = {}
    for time, place, first, last, _ in reads(members):
        if time < before and first <= ends.get(place, 0):
            ends[place] = max(ends.get(place, 0), last + 1)
    return ends


def reads(members):
    return sorted(
        (event["t"], place, first, last, member.name)
        for member in members
        for event in member.said("read")
        for place, (first, last) in event["at"].items()
    )


def acks(members):
    return sorted(
        (event["t"], place, offset, member.name)
        for member in members
        for event in member.said("acked")
        for place, offset in event["at"].items()
    )


def committed_before(history, place, before):
    """Returns the highest offset of a place among the `acks` before a time."""
    return max((offset for time, at, offset, _ in history if at == place and time < before), default=0)


def overtaken_commits(members):
    return [
        OvertakenCommit(member.name, event["sent"], place, offset)
        for member in members
        for event in member.said("overtaken")
        for place, offset in event["at"].items()
    ]


def checked(members, ends, each_once=False, all_own=True, topics_grow=False):
    """Returns title -> first fault, or an empty text if the rule holds. `ends` has the end offset of each place. With
    `each_once` no record may be processed twice, because no member was killed. Without `all_own` the members assigned
    partitions to themselves, so that they are not checked as owners. `topics_grow` says that the group got new
    partitions or topics while it ran, which is the only excuse for an `OvertakenCommit`.
    """
    overtaken = overtaken_commits(members) if topics_grow else []
    found = {
        "every record processed": missing(members, ends),
        "none skipped": skipped(members),
        "no two owners": two_owners(members, overtaken),
        "processed by its owner": strangers(members) if all_own else [],
        "repeats only uncommitted records": repeats(members),
        "no member failed": [f"{member.name}: {event['why']}" for member in members for event in member.said("failed")],
    }
    if each_once:
        found["each record once"] = twice(members, overtaken)
    return {title: some(faults) for title, faults in found.items()}


def missing(members, ends):
    done = processed(members)
    return [
        f"{place}: processed up to {done.get(place, 0)} of {end}"
        for place, end in sorted(ends.items())
        if done.get(place, 0) < end
    ]


def skipped(members):
    faults, ends = [], {}
    for _, place, first, last, name in reads(members):
        if first > ends.get(place, 0):
            faults.append(f"{name} processed {place} from {first}; nobody had gone beyond {ends.get(place, 0)}")
        ends[place] = max(ends.get(place, 0), last + 1)
    return faults


def two_owners(members, overtaken):
    """Returns the overlaps of two owners. A member of librdkafka is an owner only until it calls `close()`.

    If a revocation waits for its callback, `close()` leaves the group before `on_revoke` has run for all partitions.
    See `rd_kafka_cgrp_revoke_all_rejoin` and `rd_kafka_cgrp_consumer_incr_unassign_done` in rdkafka_cgrp.c. Any broker
    then assigns those partitions to other members. `strangers` checks that the closing member processes no record.

    Likewise, a member whose commit was overtaken had already given up the partition when it sent that commit.
    """
    faults, by_place = [], {}
    for member in members:
        closing_at = member.closing_at()
        for place, start, end, generation in member.periods():
            given_up = [
                commit.sent
                for commit in overtaken
                if commit.name == member.name and commit.place == place and commit.sent > start
            ]
            if start < closing_at:
                by_place.setdefault(place, []).append((start, min(end, closing_at, *given_up), member.name, generation))
    for place, periods in sorted(by_place.items()):
        periods.sort()
        for (_, end, name, generation), (start, _, other, later) in zip(periods, periods[1:]):
            if start < end:
                until = "for good" if end == FOREVER else f"{(end - start) / 1e6:.1f} ms longer"
                faults.append(
                    f"{place}: {other} (generation {later}) owned it while {name} (generation {generation}) did, {until}"
                )
    return faults


def strangers(members):
    faults = []
    for member in members:
        owned, closing_at = set(), member.closing_at()
        for event in member.events:
            if event["e"] in ("owns", "closing"):
                owned = set(event["at"]) if event["t"] < closing_at else set()
            elif event["e"] == "read":
                faults += [
                    f"{member.name} processed {place} {event['at'][place]} and did not own it"
                    for place in set(event["at"]) - owned
                ]
    return faults


def repeats(members):
    """Returns the members that began a partition before the offset that was committed when they got it."""
    faults = []
    history = acks(members)
    for member in members:
        for place, start, end, _ in member.periods():
            first = next(
                (
                    event["at"][place][0]
                    for event in member.said("read")
                    if start <= event["t"] <= end and place in event["at"]
                ),
                None,
            )
            committed = committed_before(history, place, start)
            if first is not None and first < committed:
                faults.append(f"{member.name} began {place} at {first}; {committed} was committed")
    return faults


def twice(members, overtaken):
    """Returns the records that were processed again. Those that an overtaken commit would have committed count as
    unprocessed from then on, so each such commit excuses one repeat of its own records and nothing else.
    """
    faults, ends, history = [], {}, acks(members)
    pending = sorted(overtaken, key=lambda commit: commit.sent)
    for time, place, first, last, name in reads(members):
        while pending and pending[0].sent < time:
            commit = pending.pop(0)
            if commit.offset == ends.get(commit.place):
                ends[commit.place] = committed_before(history, commit.place, commit.sent)

        if first < ends.get(place, 0):
            faults.append(f"{name} processed {place} from {first}; it was processed up to {ends[place]}")
        ends[place] = max(ends.get(place, 0), last + 1)
    return faults
