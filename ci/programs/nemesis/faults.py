"""The faults of ci/nemesis. Each is a context that takes the cluster and the chance, and yields a `Fault`. The fault
holds during the block. Afterwards the nodes that are down can be started. A fault draws its nodes from
`cluster.targets`.
"""

import concurrent.futures
import contextlib
import functools
import os
import pathlib
import signal
import subprocess
import time

from harness import full_disk, network, schemas, wire
from harness.results import until
from programs.nemesis import bucket, damage, machines, probes
from programs.nemesis.history import Fault

# Sizes of a jump of the clock. Producers expire after a day.
JUMPS_S = (60, 1800, 6 * 3600)
# A node reads its false clock once a second, so it should soon be this close to the new time.
JUMP_WITHIN_S, JUMP_ERROR_S_MAX = 10, 15
SLOW_MEGABITS = (10, 20, 50)


def minority(cluster, chance):
    """Returns one node, or up to two of five or six."""
    return chance.sample(cluster.targets, chance.randint(1, max(1, (len(cluster.targets) - 1) // 2)))


def ids(nodes):
    return sorted(node.id for node in nodes)


def ips(nodes):
    return [node.ip for node in nodes]


@contextlib.contextmanager
def kill(cluster, chance):
    victims = minority(cluster, chance)
    for node in victims:
        node.end()
    yield Fault("SIGKILL", ids(victims))


@contextlib.contextmanager
def restart(cluster, chance):
    node = chance.choice(cluster.targets)
    node.end(is_clean=True)
    shards, node.shards = node.shards, chance.choice(node.shard_counts)
    yield Fault(f"SIGTERM, and from {shards} to {node.shards} shards", [node.id])


@contextlib.contextmanager
def kill_all(cluster, chance):
    for node in cluster.nodes:
        node.end()
    yield Fault("SIGKILL", ids(cluster.nodes), hold_s=0)


@contextlib.contextmanager
def stop_all(cluster, chance):
    with concurrent.futures.ThreadPoolExecutor(len(cluster.nodes)) as pool:
        list(pool.map(lambda node: node.end(is_clean=True), cluster.nodes))
    yield Fault("SIGTERM", ids(cluster.nodes), hold_s=0)


@contextlib.contextmanager
def wipe(cluster, chance):
    node = chance.choice(cluster.targets)
    node.wipe()
    yield Fault("an empty disk", [node.id], hold_s=1, needs_copy=True)


@contextlib.contextmanager
def pause(cluster, chance):
    victims = minority(cluster, chance)
    with paused(victims):
        yield Fault("SIGSTOP", ids(victims))


@contextlib.contextmanager
def pause_most(cluster, chance):
    """Pauses all nodes but one. Its leaders refuse their last batches, which the others store when they go on."""
    victims = chance.sample(cluster.targets, max(1, len(cluster.targets) - 1))
    with paused(victims):
        yield Fault("SIGSTOP", ids(victims), hold_s=7)


@contextlib.contextmanager
def paused(nodes):
    for node in nodes:
        node.process.send_signal(signal.SIGSTOP)
    try:
        yield
    finally:
        for node in nodes:
            node.process.send_signal(signal.SIGCONT)


@contextlib.contextmanager
def hiccups(cluster, chance):
    """Pauses nodes for about the time of a lease, one after the other."""
    victims = [chance.choice(cluster.targets) for _ in range(5)]
    for node in victims:
        with paused([node]):
            time.sleep(chance.uniform(0.3, 1.2))
        time.sleep(1)
    yield Fault("five pauses of about a second", ids(set(victims)), away=[], hold_s=1, is_visible=False)


@contextlib.contextmanager
def cut(cluster, chance):
    victims, resets, has_clients = minority(cluster, chance), chance.random() < 0.3, chance.random() < 0.5
    with network.Firewall() as firewall:
        firewall.separate(victims, cluster.others(*victims), resets)
        # A node that is being removed would give a victim a majority, and the clients could not reach that leader.
        for node in victims if cluster.leaving else ():
            firewall.block(node, ips(cluster.leaving))
        for node in () if has_clients else victims:
            firewall.block(node, [network.CLIENTS_IP])
        yield Fault(
            f"from the other nodes{'' if has_clients else ' and the clients'}{', with resets' * resets}",
            ids(victims),
            has_resets=resets,
        )


@contextlib.contextmanager
def one_way(cluster, chance):
    node, is_deaf = chance.choice(cluster.targets), chance.random() < 0.5
    with network.Firewall() as firewall:
        for receiver in [node] if is_deaf else cluster.others(node):
            firewall.block(receiver, ips(cluster.others(node) if is_deaf else [node]))
        yield Fault("receives nothing from the others" if is_deaf else "reaches none of the others", [node.id])


@contextlib.contextmanager
def link(cluster, chance):
    """Cuts the link between two nodes. Every other time, one of them leads the metadata."""
    first, second = chance.sample(cluster.nodes, 2)
    if chance.random() < 0.5 and (leader := cluster.targets[0].replica_sets()[0]["leader"]) in ids(
        cluster.others(second)
    ):
        first = cluster.node(leader)
    with network.Firewall() as firewall:
        firewall.separate([first], [second])
        yield Fault("the link between the two", ids([first, second]), away=[])


@contextlib.contextmanager
def port(cluster, chance):
    node = chance.choice(cluster.targets)
    number = machines.PEER_PORT + chance.randrange(node.shards)
    with network.Firewall() as firewall:
        firewall.block(node, ips(cluster.others(node)), number)
        yield Fault(f"the peer port {number}", [node.id])


@contextlib.contextmanager
def slow(cluster, chance):
    victims, megabits = chance.choice([cluster.targets, minority(cluster, chance)]), chance.choice(SLOW_MEGABITS)
    for node in victims:
        node.interface.limit(megabits)
    try:
        yield Fault(f"{megabits} Mbit/s to the other nodes", ids(victims), away=[], is_visible=False)
    finally:
        for node in victims:
            node.interface.unlimit()


@contextlib.contextmanager
def full(cluster, chance):
    node = chance.choice(cluster.targets)
    filler = os.path.join(node.mount, "filler")
    # Beside another fault, a node may not know the moves.
    has_copies = not cluster.spared and any(
        one["copies"] for one in node.api("cluster/moves")["nodes"] if one["id"] == node.id
    )
    log_start = os.path.getsize(node.log)
    full_disk.fill(filler)
    try:
        # A node that is empty, or is being emptied, writes nothing that could fail.
        yield (
            fault := Fault("another program fills the disk", [node.id], is_visible=has_copies and not cluster.moving())
        )
        # A node can end the fault itself, by dropping the segments that the bucket has (rule B4).
        if cluster.bucket and b"disk has space again" in pathlib.Path(node.log).read_bytes()[log_start:]:
            fault.is_visible = False
    finally:
        full_disk.free(filler)


@contextlib.contextmanager
def frozen(cluster, chance):
    node = chance.choice(cluster.targets)
    # No signal ends a process that waits for a frozen file system. This shell thaws it even if the suite is killed.
    script = 'fsfreeze --freeze "$0" || exit; echo frozen; read -r _; fsfreeze --unfreeze "$0"'
    with subprocess.Popen(
        ["sh", "-c", script, node.mount], stdin=subprocess.PIPE, stdout=subprocess.PIPE, start_new_session=True
    ) as shell:
        if not shell.stdout.readline():
            raise RuntimeError(f"the disk of node {node.id} cannot be frozen")
        yield Fault("all writes to the disk hang", [node.id])


@contextlib.contextmanager
def clock(cluster, chance):
    node, jump_s = chance.choice(cluster.targets), chance.choice((-1, 1)) * chance.choice(JUMPS_S)
    node.set_clock(jump_s)
    try:
        has_jumped = until(True, lambda: is_clock_ahead(node, jump_s), JUMP_WITHIN_S, every_s=0.3)
        if has_jumped is False:
            raise RuntimeError(
                f"the clock of node {node.id} has not jumped; for a static binary, leave `clock` out of --faults"
            )
        text = f"by {jump_s:+} s, and back; the node {'confirms it' if has_jumped else 'does not tell its time'}"
        yield Fault(text, [node.id], away=[], hold_s=6, is_visible=False)
    finally:
        node.set_clock(0)


def is_clock_ahead(node, ahead_s):
    """Returns whether a shard's time of day is this far ahead. DescribeQuorum shows that time as each voter's last
    fetch. Returns None if another fault keeps the node from responding, or from knowing the metadata leader.
    """
    try:
        with wire.Client(node.bootstrap, probes.RESPONSE_S_MAX) as client:
            response = client.request(
                "DescribeQuorum", 1, Topics=[{"TopicName": "__cluster_metadata", "Partitions": [{}]}]
            )
    except OSError:
        return None
    if errors := set(schemas.errors(response)) - set(wire.NO_LEADER_HERE):
        raise RuntimeError(f"node {node.id} refuses DescribeQuorum with the errors {errors}")

    time_ms = max(schemas.values(response, "LastFetchTimestamp"), default=-1)
    return None if time_ms < 0 else abs(time_ms / 1000 - time.time() - ahead_s) < JUMP_ERROR_S_MAX


@contextlib.contextmanager
def damaged(part, cluster, chance):
    """Damages a file of a node. The node gets no flag and no help."""
    node, state = chance.choice(cluster.targets), chance.choice(damage.PARTS[part].states)
    if state != damage.RUNNING:
        node.end(is_clean=state == damage.STOPPED)
    text = damage.strike(cluster, node, part, chance)
    yield Fault(f"{text}, while {state}", [node.id], hold_s=1, is_visible=False, needs_copy=True)


FAULTS = {
    "kill": kill,
    "restart": restart,
    "kill-all": kill_all,
    "stop-all": stop_all,
    "wipe": wipe,
    "pause": pause,
    "pause-most": pause_most,
    "hiccups": hiccups,
    "cut": cut,
    "one-way": one_way,
    "link": link,
    "port": port,
    "slow": slow,
    "full": full,
    "frozen": frozen,
    "clock": clock,
    **{part: functools.partial(damaged, part) for part in damage.PARTS},
    **bucket.FAULTS,
}
