"""The mistakes. Each is a context like those of faults.py, but takes the `Operator` of the round. The node of that
operator has a snapshot from the beginning of the round.
"""

import contextlib
import json
import os
import shutil
import time

from harness import brokers
from harness.network import run
from harness.results import until
from programs.nemesis.faults import ids
from programs.nemesis.history import Fault

ONLY_COPIES = "only-copies-"
# Time in which some nodes miss records, and time in which they could then elect a leader without those records.
LAG_S, OUTAGE_S = 3, 10
# Time in which the others notice the end of a node.
NOTICED_S = 2


def restarted(text, *nodes):
    """Returns a fault whose nodes start at once, so that the next fault meets their return."""
    return Fault(text, ids(nodes), hold_s=0.1, is_visible=False, needs_copy=True)


@contextlib.contextmanager
def snapshot(operator, chance):
    with operator.replacing_files():
        operator.node.restore_snapshot()
    yield restarted("its disk is rolled back", operator.node)


@contextlib.contextmanager
def outage(operator, chance):
    """Lets a node on an old snapshot meet only nodes that have missed the last records. Together they are a majority."""
    cluster, node = operator.cluster, operator.node
    behind = chance.sample(cluster.others(node), (len(cluster.nodes) - 1) // 2)
    for one in behind:
        one.end()
    time.sleep(LAG_S)
    for one in cluster.nodes:
        one.end()
    with operator.replacing_files():
        node.restore_snapshot()

    for one in [node, *behind]:
        one.spawn()
    operator.attend_for(OUTAGE_S)
    yield restarted(f"node {node.id} is rolled back, and at first only {ids(behind)} return", *cluster.nodes)


@contextlib.contextmanager
def copy(operator, chance):
    node, is_old = operator.node, chance.random() < 0.5
    with operator.replacing_files():
        if is_old:
            node.restore_snapshot()
        os.rename(node.data, f"{node.data}.original")
        run("cp", "--archive", f"{node.data}.original", node.data)
        shutil.rmtree(f"{node.data}.original")
    yield restarted(f"it gets {'an old' if is_old else 'a new'} copy of its directory", node)


@contextlib.contextmanager
def clone(operator, chance):
    operator.clone = operator.node.clone(operator.cluster.others(operator.node))
    operator.clone.spawn()
    yield Fault(
        "another machine starts on its snapshot",
        [operator.node.id],
        away=[],
        hold_s=chance.uniform(1, 7),
        is_visible=False,
    )


@contextlib.contextmanager
def swap(operator, chance):
    first, second = pair = operator.node, chance.choice(operator.cluster.targets)
    for node in pair:
        node.end()
    first.data, second.data = second.data, first.data
    for node in pair:
        node.spawn()
    for node in pair:
        operator.expect_refusal(node, "--data-dir")
    first.data, second.data = second.data, first.data
    yield restarted("each has started on the directory of the other", *pair)


@contextlib.contextmanager
def removed(operator, chance):
    """Starts the node that was removed before the round. Its snapshot knows nothing of that."""
    node, is_old = operator.node, chance.random() < 0.5
    if is_old:
        node.restore_snapshot()
    node.spawn()
    yield Fault(f"it returns{(' on its snapshot' if is_old else '')}", [node.id], away=[], hold_s=1, is_visible=False)


@contextlib.contextmanager
def rescue(operator, chance):
    """Takes a node that only reboots for lost. The operator accepts a plan only if it has nothing but only copies."""
    node, asked = operator.node, chance.choice(operator.cluster.targets)
    node.end(is_clean=True)
    time.sleep(NOTICED_S)

    def order(*words):
        return asked.ask("rescue", str(node.id), *words, within_s=brokers.COMMAND_WITHIN_S)[1]

    outputs = []

    def shows_plan():
        outputs.append(order("--json"))
        # An error is JSON too.
        return outputs[-1].startswith("{") and '"plan":' in outputs[-1]

    if not until(True, shows_plan):
        raise RuntimeError(f"ouzel cluster rescue shows no plan: {outputs[-1]}")
    shown = json.JSONDecoder().raw_decode(outputs[-1])[0]
    if (
        shown["plan"]
        and not shown["replica_sets"]
        and all(one["topic"].startswith(ONLY_COPIES) for one in shown["partitions"])
    ):
        operator.accept_loss()
        yield restarted(order("--accept-loss", "--plan", shown["plan"]).splitlines()[-1], node)
    else:
        yield restarted("no plan has only the partitions of this node", node)


MISTAKES = {
    "snapshot": snapshot,
    "outage": outage,
    "copy": copy,
    "clone": clone,
    "swap": swap,
    "removed": removed,
    "rescue": rescue,
}
