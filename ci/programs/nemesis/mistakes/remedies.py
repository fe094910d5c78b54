"""The operator after a mistake. A node that ends is started again, as systemd does. If it ends once more, the operator
follows its last words, and knows nothing else.
"""

import contextlib
import re
import time

from harness.results import until

ACCEPT_LOSS = "--accept-loss"
CLONE_REMEDIES = f"--node-id|{ACCEPT_LOSS}|start the node again"
# The exit codes of a refusal and of a removed node. All others are crashes.
REFUSALS = (0, 1)
# Time in which an intruder must end once the other faults are over.
ENDED_WITHIN_S = 30
LOOK_S = 0.5


class Operator:
    """The operator of one round, whose mistake concerns `node`."""

    def __init__(self, cluster, history, canaries, node):
        self.cluster, self.history, self.canaries, self.node = cluster, history, canaries, node
        self.has_restarted, self.clone = False, None

    @contextlib.contextmanager
    def replacing_files(self):
        """Ends the node, and notes the only copies that the block destroys."""
        self.node.end()
        before = self.canaries.only_copies(self.node)
        yield
        self.canaries.destroyed |= before - self.canaries.only_copies(self.node)

    def accept_loss(self):
        """Gives up the only copies of the node. Records with replicas are never given up."""
        self.canaries.given_up |= self.canaries.only_copies(self.node) | self.canaries.destroyed

    def attend_for(self, seconds):
        until(None, self.attend, seconds, LOOK_S)

    def attend(self):
        """Starts the node if it has refused its directory. Returns whether it has."""
        node = self.node
        if not node.has_failed() or node.process.returncode not in REFUSALS:
            return False
        print(f"        node {node.id} ends: {node.reason()[-300:]}")
        if self.has_restarted:
            self.follow(node.reason())
        self.has_restarted = True
        node.spawn()
        return True

    def follow(self, words):
        if ACCEPT_LOSS in words:
            self.accept_loss()
            self.node.flags = [ACCEPT_LOSS]
        elif "start the node again" not in words and "is running" not in words:
            self.expect_remedy(self.node, "empty")
            with self.replacing_files():
                self.node.wipe()

    def expect_refusal(self, node, remedy, within_s=ENDED_WITHIN_S):
        """Waits until an intruder has ended with words that match the pattern `remedy`."""
        if until(False, node.runs, within_s, LOOK_S):
            self.history.note("intruders", f"node {node.id} still runs on {node.data}", time.monotonic())
            node.kill()
        else:
            self.expect_remedy(node, remedy)
        node.process = None

    def expect_remedy(self, node, remedy):
        if node.process.returncode not in REFUSALS or not re.search(remedy, node.reason()):
            self.history.note(
                "remedies",
                f"node {node.id} ends with {node.process.returncode}, and without `{remedy}`: {node.reason()}",
                time.monotonic(),
            )

    def retire_clone(self):
        """Waits until the clone or its original has ended. A clone may take the place of an original that is away."""
        if (
            until(False, lambda: self.clone.runs() and self.node.runs(), ENDED_WITHIN_S, LOOK_S)
            or not self.clone.runs()
        ):
            self.expect_refusal(self.clone, CLONE_REMEDIES, within_s=0)
        self.clone.discard()
        self.clone = None
