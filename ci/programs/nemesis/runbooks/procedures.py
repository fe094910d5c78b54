"""The procedures of docs/guides that discard or restore data. Each takes the `Operator` and the chance, begins with a
healthy cluster, and tells the ledgers about any records that its guide gives up.

Where a guide has a block of commands, `Section` runs them as they are written, with our names in place of its examples.
This module is also imported before the clients are installed, so it must not import the load.
"""

import contextlib
import glob
import os
import pathlib
import re
import shutil
import time

from harness import runbook, wire
from harness.network import run
from harness.results import until
from harness.runbook import Section
from programs.nemesis import bucket, damage

TIERS, SCALING, RECOVERY = (f"guides/{page}.md" for page in ("tiered-storage", "scaling", "disaster-recovery"))
UNTIERED = "untiered"
# The special timestamps of ListOffsets.
EARLIEST, EARLIEST_LOCAL = -2, -4
KEEP_ALL = {"local.retention.ms": -2, "local.retention.bytes": -2}
# The guides wait for ten minutes, but a run should fail sooner than that.
SHORTER_WAIT = {"--wait 600": "--wait 90"}
RETRY_S_MAX, LOOK_S = 60, 0.5
# Retention runs once a second, so its last decision has taken effect after this time.
RETENTION_S = 2
# The time for which a node stays down if a move is waiting for it.
DOWN_S_MAX = 10


def upload_anew(operator, chance):
    """Follows "If the disks have all records, upload them anew", which gives up nothing.

    The leader needs only a second to upload everything again, so the replica with the fewest records takes over right
    after the switch, as it might after a failover.
    """
    operator.ensure_short_follower()
    for topic in operator.tiered_topics:
        alter(operator, topic, {"remote.storage.enable": "true", **KEEP_ALL})
    time.sleep(RETENTION_S)

    for topic, settings in operator.tiered_topics.items():
        if operator.offset(topic, EARLIEST) == operator.offset(topic, EARLIEST_LOCAL):
            shortest_first = sorted(
                operator.replicas_of(topic), key=lambda node: operator.local_log(node, topic)["bytes"]
            )
            switch_off(operator, topic)
            reassign(topic, shortest_first)
        alter(operator, topic, settings)
    retry(lambda: operator.run.drill.order("backup", "create"))


def tier_off(operator, chance):
    """Follows "Give up the bucket" up to the switch, which gives up the offsets below the leader's `earliest-local`."""
    operator.ensure_short_follower()
    # Otherwise local retention could drop more records between the operator's look and the switch.
    for topic in operator.tiered_topics:
        alter(operator, topic, KEEP_ALL)
    operator.cluster.order("config", "backup.interval.ms=0")
    time.sleep(RETENTION_S)

    for topic in operator.tiered_topics:
        operator.ledgers[topic].give_up_below(operator.offset(topic, EARLIEST_LOCAL))
        if end := switch_off(operator, topic):
            operator.ledgers[topic].give_up_below(end)
            operator.cluster.run("topic", "delete-records", topic, "--partition", 0, "--before", end)
            if not until(True, lambda: switch_off(operator, topic) is None):
                raise RuntimeError(f"{topic} stays tiered although the operator has applied the remedy")

    if operator.judge("after tiering was switched off"):
        operator.cluster.order("config", f"backup.interval.ms={bucket.SETTINGS['backup.interval.ms']}")
        for topic, settings in operator.tiered_topics.items():
            alter(operator, topic, settings)


def lower_factor(operator, chance):
    """Lowers the replication factor of all the operator's topics to 1, and lets the cluster choose the replicas."""
    for topic in operator.ledgers:
        verify(operator, topic)
        set_factor(operator, topic, 1)
    raise_factors(operator, operator.ledgers)


def lower_damaged(operator, chance):
    """Keeps only a replica in which a bit has flipped since `cluster verify`, so nobody has read the damage yet."""
    keeper = chance.choice(operator.replicas_of(UNTIERED))
    # A clean stop moves the records from the journal to their segments.
    keeper.end(is_clean=True)
    operator.settle()

    verify(operator, UNTIERED)
    flip_oldest(keeper, operator.ledgers[UNTIERED])
    reassign(UNTIERED, [keeper])
    operator.settle()

    # The node might otherwise serve the damaged record from its cache.
    keeper.end(is_clean=True)
    raise_factors(operator, [UNTIERED])


def lower_while_down(operator, chance):
    """Lowers a factor while one of the replicas that leave is down, so that its node learns of it only afterwards."""
    topic = chance.choice(list(operator.ledgers))
    keeper, absent = chance.sample(operator.replicas_of(topic), 2)
    verify(operator, topic)
    absent.end()
    operator.cluster.wait_for_successors(absent)

    reassign(topic, [keeper])
    until(0, lambda: keeper.api("cluster/moves")["count"], DOWN_S_MAX, LOOK_S)
    raise_factors(operator, [topic])


def replace_disk(operator, chance):
    """Follows "Replace a lost disk": the node starts as before, with an empty directory."""
    chance.choice(operator.cluster.nodes).wipe()


def remove_node(operator, chance):
    """Follows "Decommission a broker" for a node that is running or dead, and adds one first if it cannot be spared."""
    cluster = operator.cluster
    node, is_dead = chance.choice(cluster.nodes), chance.random() < 0.5
    operator.ensure_spare_node(chance)
    if is_dead:
        node.end()
    cluster.let_leave(node)
    with Section(SCALING, "Decommission a broker") as steps:
        steps.run(cluster.nodes[0], replaced={"remove 2": f"remove {node.id}"})

    node.end()
    for one in cluster.nodes:
        one.join(cluster.others(one))


def remove_kept(operator, chance):
    """Starts a node on its backup, and removes the `kept-*` directories once the cluster is healthy (snapshots.md)."""
    node = chance.choice(operator.cluster.nodes)
    back_up(operator, [node])
    operator.writers.write()
    restore([node])
    operator.settle(suspect=node)
    remove_kept_directories(operator.cluster)


def copy_over(operator, chance):
    """Copies a node's backup over its directory without emptying that first, which mixes old and new files."""
    node = chance.choice(operator.cluster.nodes)
    back_up(operator, [node])
    operator.writers.write()
    node.end(is_clean=True)
    run("cp", "-a", f"{backup_of(node)}/.", node.data)
    shutil.rmtree(backup_of(node))
    operator.settle(suspect=node)


def restore_all(operator, chance):
    """Follows "Restore a backup" with a copy of every node, which gives up the records written since the backup."""
    cluster = operator.cluster
    saved = {ledger: set(ledger.acked) for ledger in operator.ledgers.values()}
    back_up(operator, cluster.nodes)
    operator.writers.write()
    restore(cluster.nodes)
    for ledger, keys in saved.items():
        ledger.give_up_all_but(keys)
    operator.settle()

    # The restored cluster only reads the bucket until a node is started with `--moved`.
    if cluster.bucket:
        node = chance.choice(cluster.nodes)
        node.end(is_clean=True)
        node.flags = ["--moved"]
        operator.settle()
        node.flags = []


def recover(operator, chance):
    """Loses two nodes and runs `cluster recover` on the rest. Each partition has a survivor, so nothing is given up."""
    cluster = operator.cluster
    lost = chance.sample(cluster.nodes, 2)
    survivors = cluster.others(*lost)
    for node in cluster.nodes:
        node.end()
        node.join([*survivors, *lost])
    for node in lost:
        node.wipe()

    heading, statuses = (
        ("Recover from one node", (1, 0)) if len(survivors) == 1 else ("Recover from several nodes", (0, 1, 0))
    )
    with Section(RECOVERY, heading) as steps:
        for status in statuses:
            line = steps.lines.pop(0)
            for node in survivors:
                steps.execute(node, line, status, {"/tmp/survivors": os.path.join(cluster.directory, "survivors")})
        cluster.start()
        steps.run(survivors[0], replaced=SHORTER_WAIT)
    verify(operator)
    remove_kept_directories(cluster)


PROCEDURES = {
    "upload-anew": upload_anew,
    "tier-off": tier_off,
    "lower-factor": lower_factor,
    "lower-damaged": lower_damaged,
    "lower-while-down": lower_while_down,
    "replace-disk": replace_disk,
    "remove-node": remove_node,
    "remove-kept": remove_kept,
    "copy-over": copy_over,
    "restore-all": restore_all,
    "recover": recover,
}


def possible(has_bucket):
    """Returns the names of the procedures that a run can perform."""
    return [name for name, procedure in PROCEDURES.items() if has_bucket or procedure not in (upload_anew, tier_off)]


def retry(command):
    """Repeats a command until it succeeds, as an operator does when told to try again. Returns its result."""
    deadline = time.monotonic() + RETRY_S_MAX
    while time.monotonic() < deadline:
        with contextlib.suppress(RuntimeError):
            return command()
        time.sleep(LOOK_S)
    return command()


def verify(operator, *topics):
    retry(lambda: operator.cluster.order("verify", *topics))


def alter(operator, topic, settings):
    retry(
        lambda: operator.cluster.run(
            "topic", "alter", topic, *(f"--config={name}={value}" for name, value in settings.items())
        )
    )


def switch_off(operator, topic):
    """Switches tiering off. If the cluster refuses because a replica still needs the tier, returns the offset below
    which its error says to delete the records first.
    """

    def attempt():
        try:
            Section(TIERS, "Switch it off").run(operator.cluster.nodes[0], replaced={"orders": topic})
        except RuntimeError as error:
            if not (remedy := re.search(r"delete-records .*--before (\d+)", str(error))):
                raise
            print(f"        {topic} stays tiered, because a replica needs the bucket below offset {remedy[1]}")
            return int(remedy[1])

    return retry(attempt)


def set_factor(operator, topic, factor):
    Section(SCALING, "Change a replication factor").run(
        operator.cluster.nodes[0], replaced={"orders": topic, "factor 3": f"factor {factor}"}
    )


def reassign(topic, nodes):
    """Begins to move a topic. Unlike a new replication factor, a reassignment can name the replica that stays."""
    with wire.Client(nodes[0].bootstrap) as client:
        client.reassign(topic, [[node.id for node in nodes]])


def raise_factors(operator, topics):
    """Waits until the topics have one replica, checks that replica, and then gives them three again."""

    def expect_factor(factor):
        if operator.run.outlast(lambda: any(len(operator.replicas_of(topic)) != factor for topic in topics)):
            raise RuntimeError(f"the replication factor does not become {factor}: {operator.cluster.moving()}")

    operator.settle()
    expect_factor(1)
    if operator.judge("with a replication factor of 1"):
        for topic in topics:
            set_factor(operator, topic, 3)
        expect_factor(3)


def flip_oldest(node, ledger):
    """Flips a bit in a node's copy of the first record of a topic."""
    key = next(iter(ledger.acked))
    for path in pathlib.Path(node.data).glob("partitions/[0-9a-f]*/*.segment"):
        # Retention may remove the segments of other topics meanwhile.
        with contextlib.suppress(FileNotFoundError):
            if (at := path.read_bytes().find(key)) >= 0:
                return damage.flip(path, at)
    raise RuntimeError(f"node {node.id} has no segment with the first record of {ledger.topic}")


def backup_of(node):
    return f"{node.mount}.backup"


def back_up(operator, nodes):
    """Follows "Back up" for all these nodes at once."""
    with Section(RECOVERY, "Back up") as steps:
        steps.run(nodes[0], replaced=SHORTER_WAIT)
        copying = steps.lines.pop(0)
        for node in nodes:
            node.end(is_clean=True)
        for node in nodes:
            steps.execute(node, copying, replaced={runbook.BACKUP: backup_of(node)})
    operator.settle()


def restore(nodes):
    """Stops the nodes, and replaces their directories with their backups."""
    for node in nodes:
        node.end()
    for node in nodes:
        node.wipe()
        with Section(RECOVERY, "Restore a backup") as steps:
            steps.run(node, replaced={runbook.BACKUP: backup_of(node)})
        shutil.rmtree(backup_of(node))


def remove_kept_directories(cluster):
    paths = [
        path
        for node in cluster.nodes
        for pattern in ("kept-*", "*/kept-*")
        for path in glob.glob(os.path.join(node.data, pattern))
    ]
    print(f"        removing {len(paths)} kept directories")
    for path in paths:
        run("rm", "-rf", path)
