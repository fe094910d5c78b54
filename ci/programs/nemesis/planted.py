"""The scenario `planted`: a run in which the suite itself breaks each rule, behind the back of its checks."""

import glob
import os
import random
import time

from harness import network, wire
from harness.results import until
from programs.nemesis import damage, faults, load, mistakes, probes, records, runbooks, slow_links
from programs.nemesis.backups import planted as backups
from programs.nemesis.history import CHECKS, NOTICED_WITHIN_S, STALL_S_MAX, Fault, Violation
from programs.nemesis.mistakes import planted as planted_mistakes
from programs.nemesis.overlaps import planted as overlaps
from programs.nemesis.queues import planted as queues
from programs.nemesis.registry import planted as registry
from programs.nemesis.runbooks import planted as planted_runbooks
from programs.nemesis.soak import planted as soak
from programs.nemesis.topic_restore import planted as topic_restore
from programs.nemesis.transactions import planted as transactions

# The check, the planted fault, and words of the violation that it must cause.
PLANTED = [
    ("lost", "the first record of a stream is deleted", "kafka-clients: partition 0: record 0"),
    ("lost", "the first record of the bulk is deleted", "bulk/0"),
    ("lost", "the first record of a probe is deleted", "probe/0"),
    ("duplicated", "a stream gets a record again", "partition 1: record 0"),
    ("reordered", "a stream gets a record from before its first one", "partition 2: record -1"),
    ("misread", "a consumer has read a record that is not in the log", "kafka-clients: partition 0"),
    ("failed", "a producer's records are refused", "was refused"),
    ("groups", "the ledger of a group loses its first reads", "nobody had gone beyond"),
    ("watermarks", "a topic is deleted and created again", "again/0"),
    ("commits", "a group gets an old offset", probes.GROUPS[0]),
    ("deleted keys", "a deleted key gets a value", "keys/0"),
    ("replicas", "the copy of a node is read without its first record", "bulk/1"),
    ("verify", "the asked node is down", "it ends with"),
    ("files", "a bit of a segment flips after the stop", "node 1"),
    ("status", "a fault is announced and not made", "say that all is well"),
    ("ended", "a node is killed", "ended with -9"),
    ("progress", "two nodes are paused", "probe/0"),
    ("progress", "two coordinators are paused", f"group {probes.GROUPS[0]}"),
    ("healing", "a node stays cut off", "not whole"),
    *planted_mistakes.PLANTED,
    *planted_runbooks.PLANTED,
]
# The check of the scenario `slow-links`, and measurements that break only this check.
MEASUREMENTS = {
    "saturated": (0.1, 0, 0, []),
    "elections": (0.9, 1, 0, []),
    "lag": (0.9, 0, 9, []),
    "failed": (0.9, 0, 0, ["planted"]),
}


def play(run):
    """Returns an outcome with one check for each planted fault. A fault that nobody has caught is a violation."""
    cluster = run.cluster
    run.settled_within_s, run.checks = 0, CHECKS | mistakes.CHECKS | runbooks.CHECKS
    with run.loaded():
        time.sleep(2)
        plant_in_history(run)
        plant_in_records(run)
        plant_in_nodes(run)
        refuse_records(run)
    keys = run.records.ledgers[load.KEYS][0]
    # The ledger deletes a key, and the log keeps its value.
    keys.records.append(keys.records[-1]._replace(key=run.records.live_keys[0][0], bytes=None))
    run.read_copy = lambda node, *place: records.copy_of(node, *place)[(node.id, *place) == (1, load.BULK, 1) :]
    run.judge_records()
    planted_mistakes.plant(run)
    planted_runbooks.plant(run)
    node = cluster.nodes[0]
    node.end(is_clean=True)
    run.note(records.verify_faults(node, 0))
    damage.flip(max(glob.glob(os.path.join(node.data, "partitions/*/*.segment")), key=damage.written_bytes), 5000)
    run.judge_files()
    return judged(run.outcome())


def plant_in_history(run):
    """Plants an offset of a group that goes back, a high watermark that goes back, and a false status."""
    fault = Fault("nothing", [1], away=[], kind="planted", began=time.monotonic(), held=time.monotonic())
    run.history.faults.append(fault)
    group, reads = probes.GROUPS[0], run.history.committed[probes.GROUPS[0]]
    until(True, lambda: len(reads) > 3)
    old, count = reads[1].value, len(reads)

    def set_back():
        with wire.Client(run.cluster.coordinator(group).bootstrap) as client:
            client.commit(group, probes.TOPIC, old, "")
        return any(read.value == old for read in reads[count:])

    until(True, set_back)
    for count in (1, 0):
        run.cluster.run("topic", "create", "again", "--partitions", 1)
        run.cluster.run("produce", "again", lines="record\n" * count)
        until(count, lambda: next((call.value for call in reversed(run.history.watermarks["again", 0])), None))
        run.cluster.run("topic", "delete", "again")
    run.hold(fault, max(time.monotonic() - fault.held, NOTICED_WITHIN_S) + 3, "new", random.Random(0))
    fault.ended = fault.healed = time.monotonic()


def plant_in_records(run):
    run.cluster.wait_for_preferred_leaders()
    for topic in (load.JAVA, load.BULK, probes.TOPIC):
        with leader_of(run.cluster, topic, 0) as client:
            client.delete_records(topic, [0], 1)
    for index, value in ((1, b"0"), (2, b"-1")):
        with leader_of(run.cluster, load.JAVA, index) as client:
            client.ask(wire.produce_request(load.JAVA, wire.batch(value, timestamp=probes.NO_TIMESTAMP), index))
    members = run.groups.members["classic"]
    until(True, lambda: sum(len(member.said("read")) for member in members) > 2)
    with run.groups.host.changed:
        member, event = min(
            ((member, event) for member in members for event in member.said("read")), key=lambda pair: pair[1]["t"]
        )
        member.events.remove(event)


def leader_of(cluster, topic, index):
    return wire.Client(cluster.node(cluster.nodes[0].leaders(topic)[index]).bootstrap)


def plant_in_nodes(run):
    cluster, (first, second, *_) = run.cluster, run.cluster.nodes
    first.kill()
    run.heal()
    with faults.paused([first, second]):
        time.sleep(STALL_S_MAX + 1)
    run.heal()
    with network.Firewall() as firewall:
        firewall.separate([first], cluster.others(first))
        until(True, lambda: bool(cluster.lack()))
        run.heal(within_s=0)
    run.heal()


def refuse_records(run):
    run.cluster.run("topic", "alter", load.BULK, "--config", "max.message.bytes=100")
    until(True, lambda: bool(run.records.refusals))


def judged(outcome):
    checks, missed = {}, []
    for check, fault, words in PLANTED:
        checks[f"{check}: {fault}"] = "caught"
        if not any(words in text for text in outcome.texts(check)):
            missed.append(Violation(f"{check}: {fault}", f"not caught; the check has found {outcome.texts(check)[:3]}"))
    for check, measurements in MEASUREMENTS.items():
        checks[f"slow-links, {check}"] = "caught"
        if [found for found, _ in slow_links.violations(*measurements)] != [check]:
            missed.append(Violation(f"slow-links, {check}", "not caught"))
    parts = transactions, overlaps, backups, queues, soak, topic_restore, registry
    for check, fact, reason in (verdict for part in parts for verdict in part.verdicts()):
        checks[check] = fact
        if reason:
            missed.append(Violation(check, reason))
    checks["each check"] = "has a planted fault"
    missed += [
        Violation("each check", check)
        for check in {*outcome.checks} - {row[0] for row in PLANTED} | {*slow_links.CHECKS} - {*MEASUREMENTS}
    ]
    outcome.checks, outcome.violations = checks, missed
    return outcome
