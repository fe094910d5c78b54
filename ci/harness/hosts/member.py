"""The shared part of all members in Python: a member owns partitions, reads them, commits, and writes events to its
ledger. A host program has any number of members, each in a thread of its own. They end with it.

The ledger is stdout, with one JSON object per line, between the responses to other commands. Each has the member, the
time of the machine's monotonic clock (the same for all processes), and one of these events:

    owns     all partitions that the member owns from now on, and the generation if the client shows it. Written before
             the member gives any partition away
    read     partition -> [first, last] offset of the records processed since the last such line. Written before their
             commit
    acked    partition -> offset of a commit that the broker acknowledged
    overtaken
             only librdkafka: partition -> offset of a commit from the revoke callback that the broker rejected because
             the group had moved on to its next generation, and `sent`, the time of that commit
    closing  only librdkafka: the member has processed its last record, and calls close()
    refused / closed / failed
"""

import json
import os
import threading
import time

POLL_S = 0.1


class Ledger:
    """The ledger of one member. Each line is a single write, so that lines of several threads never mix."""

    def __init__(self, name):
        self.name, self.owned, self.pending, self.positions, self.said = name, set(), {}, {}, {}

    def say(self, event, **facts):
        line = {"m": self.name, "t": time.monotonic_ns(), "e": event, **facts}
        os.write(1, json.dumps(line).encode() + b"\n")

    def record(self, topic, partition, offset):
        """Adds a processed record. A gap between two records begins a new range."""
        place = f"{topic}/{partition}"
        if place in self.pending and self.pending[place][1] != offset - 1:
            self.flush()
        self.pending.setdefault(place, [offset, offset])[1] = offset
        self.positions[place] = offset + 1

    def flush(self):
        if self.pending:
            self.say("read", at=self.pending)
            self.pending = {}

    def owns(self, places, generation=None):
        self.flush()
        self.owned = set(places)
        self.positions = {place: at for place, at in self.positions.items() if place in self.owned}
        self.say("owns", at=sorted(self.owned), generation=generation)

    def uncommitted(self, places):
        """Returns the offsets of these places that have to be committed. Their records are written as read first, and
        no offset is returned twice.
        """
        self.flush()
        return {place: at for place, at in self.positions.items() if place in places and self.said.get(place) != at}

    def acked(self, offsets):
        self.said.update(offsets)
        self.say("acked", at=offsets)


def place_of(topic, partition):
    return f"{topic}/{partition}"


def parts_of(place):
    topic, _, partition = place.rpartition("/")
    return topic, int(partition)


class Members:
    """The commands `start` and `close` of a host program. `member(settings, ledger, closing)` is one member, which runs
    until the event `closing` is set. The settings are name, group, topics or pattern, session_ms, commit_ms, and
    optionally instance, assignor, protocol and assign (place -> offset). With has_defaults, librdkafka keeps its own
    timeouts and intervals.
    """

    def __init__(self):
        self.closing = {}

    def do_start(self, **settings):
        self.closing[settings["name"]] = threading.Event()
        threading.Thread(target=self.live, args=(settings,), daemon=True).start()

    def do_close(self, name):
        self.closing[name].set()

    def live(self, settings):
        ledger = Ledger(settings["name"])
        try:
            self.member(settings, ledger, self.closing[settings["name"]])
            ledger.say("closed")
        except Exception as error:
            ledger.say("failed", why=f"{type(error).__name__}: {error}")
            raise
