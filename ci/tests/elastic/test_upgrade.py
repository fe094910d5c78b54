"""Three nodes get ouzel-next one at a time, and raise the feature level. Then a new node replaces an old one."""

import pytest

from harness import command, namespaces, network, nodes
from harness.hosted import HostedCluster
from harness.results import until
from harness.runbook import Section
from tests.elastic.operation import ENDED_WITHIN_S, Operation

pytestmark = [pytest.mark.full, pytest.mark.timed]

PAGE = "guides/upgrades.md"


# The first run may have to build both binaries.
@pytest.mark.timeout(3600)
def test_a_cluster_is_upgraded_under_load(testbed, binary, next_binary, seed):
    upgrade = Upgrade(testbed, binary, 3, seed)
    with upgrade.under_load():
        upgrade.operate(next_binary)


def test_an_upgrade_does_not_call_a_node_behind_a_cut_link_down(testbed, binary, next_binary):
    def upgrade_with_cut_link():
        network.create_bridge()
        with HostedCluster(binary, testbed.directory, 3) as cluster, network.Firewall() as firewall:
            for node in cluster.nodes:
                node.binary = next_binary
            cluster.restart_in_turn()
            cluster.wait_for_preferred_leaders()

            [leader] = [
                cluster.node(one["leader"])
                for one in cluster.nodes[0].replica_sets()
                if one["id"] == nodes.METADATA_SET
            ]
            separated, relay = cluster.others(leader)
            firewall.separate([leader], [separated])
            assert until(True, lambda: "cannot reach" in leader.ask("status", within_s=ENDED_WITHIN_S)[1])

            expected = f"node {separated.id} is running, but node {leader.id} cannot connect to it"
            assert until(True, lambda: expected in relay.ask("upgrade", within_s=ENDED_WITHIN_S)[1])

    assert command.prepared("install_programs", "nft:nftables")
    namespaces.isolated(upgrade_with_cut_link)


class Upgrade(Operation):
    def operate(self, binary):
        cluster, old_binary = self.cluster, self.cluster.binary
        cluster.binary = binary
        level = self.level()

        for node in cluster.nodes:
            with Section(PAGE, "Give each node the new binary") as steps:
                steps.run(node)
                self.restart(node)
                steps.run(node)
            if node is cluster.nodes[0]:
                node.ask("upgrade", within_s=ENDED_WITHIN_S)
                assert self.level() == level, "the level stays while older nodes run"
        assert self.level() == level, "the level stays without the command"

        with self.step("upgrade", []), Section(PAGE, "Raise the level") as steps:
            steps.run(cluster.nodes[0])
        raised = level + 1
        self.expect(
            f"all nodes have level {raised}",
            lambda: [node.id for node in cluster.nodes if node.api("cluster")["feature_level"] != raised],
        )
        self.expect_refusal(old_binary)

        self.join()
        self.remove(cluster.nodes[0])
        self.expect_copies(3, self.all_topics())

    def level(self):
        return self.cluster.nodes[0].api("cluster")["feature_level"]

    def restart(self, node):
        """Stops a node with SIGTERM, and starts it with the new binary."""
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
            assert node.has_failed() and node.process.returncode == 1, (
                f"the older binary refuses the upgraded directory: {node.last_words()}"
            )
            node.kill()
            node.binary, node.process = self.cluster.binary, None
            self.cluster.start()
