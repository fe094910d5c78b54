"""Three nodes get this binary one at a time, and raise the feature level. Then a new node replaces an old one."""
import pytest

from harness import older
from harness.results import until
from harness.runbook import Section
from tests.elastic.operation import ENDED_WITHIN_S, Operation

pytestmark = [pytest.mark.full, pytest.mark.timed]

PAGE = "guides/upgrades.md"


# The first run builds the older binary.
@pytest.mark.timeout(3600)
def test_a_cluster_is_upgraded_under_load(testbed, binary, options, seed):
    upgrade = Upgrade(testbed, older.binary(options.older), 3, seed)
    with upgrade.under_load():
        upgrade.operate(binary)


class Upgrade(Operation):
    def operate(self, binary):
        cluster, old_binary = self.cluster, self.cluster.binary
        cluster.binary = binary
        level = self.level()

        for node in cluster.nodes:
            with Section(PAGE, "Give each node the new binary") as steps:
                # The older binary cannot discover the admin port.
                steps.prelude.append(f"export OUZEL_ADMIN={node.admin}")
                steps.run(node)
                self.restart(node)
                steps.run(node)
            if node is cluster.nodes[0]:
                node.ask("upgrade", within_s=ENDED_WITHIN_S)
                assert self.level() == level, "the level stays while older nodes run"
        assert self.level() == level, "the level stays without the command"

        with self.step("upgrade", []), Section(PAGE, "Raise the level") as steps:
            steps.run(cluster.nodes[0])
        raised = self.level()
        self.expect(f"all nodes have level {raised}",
                    lambda: [node.id for node in cluster.nodes if node.api("cluster")["feature_level"] != raised])
        if raised == level:
            print(f"both binaries have feature level {level}, so no rise of the level is tested")
        else:
            self.expect_refusal(old_binary)

        self.join()
        self.remove(cluster.nodes[0])
        self.expect_copies(3, self.all_topics())

    def level(self):
        return self.cluster.nodes[0].api("cluster")["feature_level"]

    def restart(self, node):
        """Stops a node with SIGTERM, and starts it with the binary under test."""
        with self.step("restart", [node.id], away=[node.id]):
            self.stop(node)
            node.binary = self.cluster.binary
            self.cluster.start()

    def expect_refusal(self, old_binary):
        """Checks that the older binary ends on an upgraded directory, and that the node returns afterwards."""
        node = self.cluster.nodes[-1]
        with self.step("older binary", [node.id]):
            self.stop(node)
            node.binary = old_binary
            node.spawn()
            until(False, node.runs, ENDED_WITHIN_S)
            assert node.has_failed() and node.process.returncode == 1, f"the older binary refuses the upgraded directory: {node.last_words()}"
            node.kill()
            node.binary, node.process = self.cluster.binary, None
            self.cluster.start()
