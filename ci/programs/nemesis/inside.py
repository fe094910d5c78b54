"""The process of one run, in network and mount namespaces of its own. Argument: the directory of the run. The process
reads its `Job` from there, and leaves its `Outcome` there.
"""

import math
import os
import pickle
import random
import signal
import sys

from harness import install, logins
from programs.nemesis import (
    JOB,
    OUTCOME,
    WITH_FAULTS,
    bucket,
    machines,
    planted,
    run,
    runbooks,
    silent_leader,
    slow_links,
    traffic,
    upgrade,
)
from programs.nemesis.backups import checker, drill
from programs.nemesis.mistakes import kinds
from programs.nemesis.mistakes import run as mistakes
from programs.nemesis.overlaps import run as overlaps
from programs.nemesis.registry import run as registry
from programs.nemesis.runbooks.operator import Operator
from programs.nemesis.soak import meter
from programs.nemesis.soak import run as soak
from programs.nemesis.topic_restore import run as topic_restore
from programs.nemesis.transactions import run as transactions

# The disks are sparse. They take only the memory of their files.
DISK_BYTES, DISK_BYTES_PER_MINUTE = 1 << 30, 32 << 20


def main():
    directory = sys.argv[1]
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with open(os.path.join(directory, JOB), "rb") as file:
        job = pickle.load(file)
    if job.secure:
        logins.secure(job.binary, directory)
    if job.soak:
        meter.disable_huge_pages()
    memory = machines.isolate(directory)
    # The bucket of a soak takes the records of an hour, so it is on a real disk. The nodes' disks must not grow.
    if job.soak:
        objects = bucket.Bucket(directory, soak.BUCKET_SETTINGS)
    else:
        objects = bucket.Bucket(memory, topic_restore.BUCKET_SETTINGS if job.scenario == "topic-restore" else {})
    cluster = machines.Cluster(
        job.binary,
        directory,
        job.nodes,
        memory=memory,
        bucket=job.has_bucket and objects,
        chance=random.Random(job.seed),
        disk_bytes=DISK_BYTES + (0 if job.soak else int(job.minutes * DISK_BYTES_PER_MINUTE)),
        sizes=machines.SMALL_SIZES if job.scenario in (*WITH_FAULTS, "planted") else machines.DEFAULT_SIZES,
        has_false_clock=job.scenario in WITH_FAULTS and "clock" in job.faults,
        # Without moves, the checks rely on the first replicas of each partition.
        balances=job.moves,
        memory_mib=job.memory_mib,
        shard_counts=[job.shards] if job.shards else machines.TINY_SHARDS if job.aged or job.soak else machines.SHARDS,
    )
    if job.scenario == "registry" or job.soak:
        registry.prepare(cluster)
    shards = [node.shards for node in cluster.nodes]
    try:
        with cluster, cluster.keeping_data(job.keep):
            outcome = play(job, cluster, directory)
    except KeyboardInterrupt:
        os._exit(1)
    outcome.shards = shards
    with open(os.path.join(directory, OUTCOME), "wb") as file:
        pickle.dump(outcome, file)
    # librdkafka would wait for the nodes that have ended.
    os._exit(0)


def play(job, cluster, directory):
    if job.secure:
        logins.use_own_user(cluster.nodes[0], "nemesis")
        cluster.wait_until_whole()
    if job.scenario == "slow-links":
        return slow_links.play(cluster)
    if job.scenario == "silent-leader":
        return silent_leader.play(cluster, install.Installed(), directory)
    if job.scenario == "registry":
        return registry.play(cluster, job.seed)
    parts = cluster, install.Installed(), directory, job.seed
    if job.scenario == "topic-restore":
        return topic_restore.play(*parts)
    if job.scenario == "overlaps":
        kind = soak.Run if job.soak else mistakes.Run if kinds.MISTAKES.keys() & job.faults else overlaps.Run
        one = kind(*parts, job.transactor, job.stream, job.aged)
    elif job.scenario == "upgrade":
        one = upgrade.Run(*parts, job.transactor, job.next_binary)
    else:
        one = transactions.Run(*parts, job.transactor) if job.transactor else run.Run(*parts)
    if job.scenario in (*WITH_FAULTS, "upgrade"):
        one.add_queues()
    if job.early_acks:
        one.acknowledge_early()
    if job.shards:
        one.expect_busy_shards()
    if job.traffic:
        one.traffic, one.checks = traffic.Traffic(cluster, one.history), one.checks | traffic.CHECKS
    if job.has_bucket:
        one.drill, one.checks = drill.Drill(one), one.checks | checker.CHECKS
    if job.has_procedures:
        one.runbooks, one.checks = Operator(one, job.procedures), one.checks | runbooks.CHECKS
    if job.scenario == "upgrade":
        return one.play([], math.inf, 0, has_moves=False)
    if job.next_binary:
        one.upgrade_to(job.next_binary)
    return (
        planted.play(one)
        if job.scenario == "planted"
        else one.play(job.faults, 60 * job.minutes, job.rounds_min, job.moves)
    )
