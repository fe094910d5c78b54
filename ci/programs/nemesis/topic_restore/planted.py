"""Histories of a restored topic for the scenario `planted`: a correct one, and changes of it that each break a rule."""

from programs.nemesis.topic_restore.checker import Ack, History, Reader, Record, Sighting

OLD, GONE, KEPT, NEW = Record(0, 0, "old"), Record(0, 1, "gone"), Record(0, 0, "kept"), Record(0, 2, "new")
BACKUP, DELETION, RECREATION, RESTORE, END = 2, 4, 5, 7, 9


def reuse_an_offset(history):
    history.acks.append(Ack(GONE._replace(value="other"), "java", END, END))
    history.log.add(history.acks[-1].record)


# The planted fault, the check that must catch it, and the change of the history.
FAULTS = [
    ("a consumer starts over", "repeated", lambda one: one.readers["classic"].read.append(Sighting(OLD, END))),
    ("a finished job runs again", "repeated", lambda one: one.readers["queue"].read.append(Sighting(OLD, END))),
    ("a consumer skips a new record", "skipped", lambda one: one.readers["classic"].read.pop()),
    ("a new job never runs", "skipped", lambda one: one.readers["queue"].accepted.pop()),
    ("a record of the backup is missing", "lost", lambda one: one.log.remove(OLD)),
    ("a new record is missing", "lost", lambda one: one.log.remove(NEW)),
    ("the kept topic is empty", "lost", lambda one: one.kept.clear()),
    ("there is no gap", "reused", reuse_an_offset),
    ("a client gives up", "failed", lambda one: one.failures.append("planted")),
]


def correct_history():
    times = {OLD: 1, GONE: 3, KEPT: 6, NEW: 8}
    seen = [Sighting(*pair) for pair in times.items()]
    readers = {
        "classic": Reader("java", "classic", read=[*seen], committed={0: 1}),
        "queue": Reader("java", "queue", read=[*seen], accepted=[*seen], confirmed=[*seen]),
    }
    acks = [Ack(record, "java", at, at) for record, at in times.items()]
    return History(readers, acks, [], BACKUP, DELETION, RECREATION, RESTORE, {OLD, NEW}, {KEPT.value})


def verdicts():
    """Yields the name of a check of the scenario, its fact, and the reason why it fails or an empty text."""
    yield "topic-restore, a correct history", "passes", " / ".join(text for _, text in correct_history().violations())
    for fault, check, plant in FAULTS:
        plant(history := correct_history())
        found = [name for name, _ in history.violations()]
        yield f"topic-restore: {fault}", "caught", "" if check in found else f"not caught; the checks found {found}"
