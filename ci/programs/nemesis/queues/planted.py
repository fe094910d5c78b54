"""Ledgers for the scenario `planted`: a correct one, and changes of it that each break a rule."""

from harness.queues import ACCEPT, REJECT, RELEASE
from programs.nemesis.backups.checker import Backup
from programs.nemesis.history import TIMED_CHECKS
from programs.nemesis.queues.checker import CHECKS, Delivery, Job, Ledger

POISON = Job(1, 0, "k", "poison")
FIRST, SECOND, THIRD = JOBS = [Job(0, offset, "k", value) for offset, value in enumerate("xyz")]


def correct_ledger():
    """Returns a ledger with a release, an unconfirmed acceptance, a rejection, a late response, and a job
    that has run out of attempts after it crashed its worker.
    """
    deliveries = [
        Delivery(FIRST, "a", 1, 2, RELEASE, 3, 4),
        Delivery(FIRST, "a", 5, 6, ACCEPT, 7),
        Delivery(SECOND, "a", 8, 9, REJECT, 10, 11),
        Delivery(SECOND, "b", 7, 20),
        Delivery(THIRD, "a", 12, 13, ACCEPT, 14, 15),
    ]
    crashes = [Delivery(POISON, "b", 1, 2, is_started=False), Delivery(POISON, "b", 3, 4)]
    return Ledger("g", True, deliveries + crashes, [*JOBS, POISON], {(0, 1), (1, 0)}, exhausted={(1, 0)})


def deliver(job, at):
    return lambda one: one.deliveries.append(Delivery(job, "c", at, at + 1))


# The check, the planted fault, words of the violation that it must cause, and the change of the ledger.
FAULTS = [
    ("lost jobs", "a job is skipped", "neither", lambda one: one.deliveries.pop(4)),
    ("lost jobs", "a released job does not return", "neither", lambda one: one.deliveries.pop(1)),
    ("lost jobs", "a dead letter is missing", "neither", lambda one: one.dead.clear()),
    ("lost jobs", "an accepted job has a dead letter", "nobody has rejected", lambda one: one.dead.add((0, 2))),
    ("lost jobs", "a job disappears from the log", "lacks", lambda one: one.log.pop()),
    ("lost jobs", "a job dies before its last attempt", "nobody has rejected", lambda one: one.exhausted.clear()),
    (
        "lost jobs",
        "a stuck queue has skipped a job",
        "neither",
        lambda one: (one.deliveries.pop(4), one.stuck_at.update({0: 3})),
    ),
    (
        "queues",
        "a queue is stuck at a job",
        "unfinished",
        lambda one: (one.deliveries.pop(4), one.stuck_at.update({0: 2})),
    ),
    (
        "unstarted jobs",
        "a job dies while it waits behind another",
        "no worker has started",
        lambda one: one.deliveries.pop(),
    ),
    ("finished jobs", "an accepted job returns", "1.000 s after", deliver(THIRD, 16)),
    ("finished jobs", "a rejected job returns", "5.000 s after", deliver(SECOND, 16)),
    ("key order", "a job overtakes a released one", "overtakes", deliver(SECOND, 4)),
    ("key order", "a key is freed before its job is stored", "returns after", deliver(FIRST, 10)),
]
BACKUP = Backup(1, 12, 13)
# The name of a case, the jobs that the restored queue delivers, and words of the fault.
RESTORES = [
    ("an unfinished job is skipped", {FIRST}, "skips 1"),
    ("a finished job returns", {SECOND, THIRD}, "repeats 1"),
]


def verdicts():
    """Yields the name of a check of the scenario, its fact, and the reason why it fails or an empty text."""
    texts = [
        *(found.text for found in correct_ledger().violations()),
        *correct_ledger().restore_faults(BACKUP, JOBS, {THIRD}),
    ]
    yield "queues, a correct ledger", "passes", " / ".join(texts)
    for check, fault, words, plant in FAULTS:
        plant(ledger := correct_ledger())
        yield (
            f"{check}: {fault}",
            "caught",
            missed(words, [found.text for found in ledger.violations() if found.check == check]),
        )
    for fault, delivered, words in RESTORES:
        yield (
            f"restore: {fault}",
            "caught",
            missed(words, list(correct_ledger().restore_faults(BACKUP, JOBS, delivered))),
        )
    yield (
        "each check of the safety of queues",
        "has a planted fault",
        ", ".join(sorted({*CHECKS} - {*TIMED_CHECKS} - {row[0] for row in FAULTS})),
    )


def missed(words, texts):
    return "" if any(words in text for text in texts) else f"not caught; the check has found {texts[:3]}"
