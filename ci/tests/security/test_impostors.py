"""A user who may write to a topic and to a group sends the producer id of another user's transaction. Producer ids are
no secret: they stand in every batch. Each such request must fail, and must leave the transaction as it was.
"""

import time

import pytest

from harness import connections, wire
from harness.connections import Native, acl, log_in
from harness.nodes import nodes_of
from harness.security.deployment import ADMIN
from harness.transactions import client, errors, records
from harness.transactions.producer import PROTOCOLS, Producer

pytestmark = [pytest.mark.full, pytest.mark.timed]

GROUP, OWNER, IMPOSTOR, OPERATOR = "shared", "owner", "impostor", "operator"
# With this many partitions, a cluster has leaders on the coordinator's node and on others.
PARTITIONS = range(3)
TRANSACTION_DENIED = 53
GRANTED_WITHIN_S = 1


class Client(client.Client):
    """A client that logs in."""

    def __init__(self, broker, user):
        super().__init__(broker.bootstrap)
        self.nodes, self.user = {node.bootstrap: node for node in nodes_of(broker)}, user

    def at(self, address):
        if address not in self.connections:
            self.connections[address] = log_in(self.nodes[address], self.user)
        return self.connections[address]

    def produce_natively(self, topic, partition, batch):
        """Returns the error of a batch in a native Produce."""
        with log_in(self.nodes[self.leader(topic, partition)()], self.user, Native) as connection:
            return connection.produce_natively(self.topic_ids[topic], partition, batch)


@pytest.fixture(scope="module", params=["node", "cluster"])
def broker(request, module_deployment):
    broker = module_deployment.node(shards=2) if request.param == "node" else module_deployment.cluster()
    yield broker
    broker.kill()


@pytest.fixture(scope="module")
def admin(broker):
    admin = Client(broker, ADMIN)
    grant(admin.at(admin.any_node()))
    return admin


def grant(admin):
    admin.add_users(OWNER, IMPOSTOR, OPERATOR)
    for user in (OWNER, IMPOSTOR):
        admin.grant(
            acl(user, "All", "Topic", "*"),
            acl(user, "All", "Group", GROUP),
            acl(user, "Write", "TransactionalId", user, connections.PREFIXED),
        )
    admin.grant(acl(OPERATOR, "ClusterAction", "Cluster"))
    time.sleep(GRANTED_WITHIN_S)


@pytest.mark.parametrize("protocol", PROTOCOLS)
def test_nobody_uses_the_producer_id_of_another_user(broker, admin, protocol):
    topic = admin.create(len(PARTITIONS))
    owner, impostor = [
        Producer(Client(broker, user), protocol, client.fresh(user)).init() for user in (OWNER, IMPOSTOR)
    ]
    owner.client.topic_ids = impostor.client.topic_ids = admin.topic_ids

    def expect_refusals(moment):
        forged = owner.but(client=impostor.client, name=impostor.name)
        assert accepted(forged, topic) == [], f"{moment}, no forged request passes"
        named = forged.but(name=owner.name)
        # FindCoordinator would deny the impostor this address.
        impostor.client.routes[client.OF_TRANSACTION, owner.name] = owner.client.coordinator(owner.name)()
        found = [
            named.try_send(topic, "forged"),
            named.try_offset(GROUP, topic, 9),
            named.try_end(True),
            named.try_init()[0],
        ]
        assert found == [TRANSACTION_DENIED] * 4, f"{moment}, the owner's transactional id is denied"

    expect_refusals("before a transaction")

    owner.add(*((topic, partition) for partition in PARTITIONS))
    owner.try_add_group(GROUP)
    expect_refusals("after the additions")

    owner.send_to_all(topic, PARTITIONS, "first")
    owner.send_offset(GROUP, topic, 1)
    expect_refusals("after the first batches")

    batch = records.build_native("native", (*owner.identity, 1))
    assert owner.client.produce_natively(topic, 0, batch) == errors.NONE, "the owner's native batch passes"

    owner.commit()
    found = [admin.values(topic, partition, isolation=client.UNCOMMITTED) for partition in PARTITIONS]
    assert found == [["first", "native"], ["first"], ["first"]], "the topic has only the owner's records"
    assert admin.stable_offset(GROUP, topic) == 1, "the group has the owner's offset"

    owner.send(topic, "lost", partition=1)
    error = owner.but(client=Client(broker, OPERATOR)).try_marker(topic, route=admin.any_node)
    assert (error, admin.settled(topic, 1)) == (errors.NONE, ["first"]), "ClusterAction allows an abort"


def accepted(forged, topic):
    """Returns the names of the forged requests that pass."""
    found = {
        "an offset": forged.try_offset(GROUP, topic, 9),
        "an addition": max(forged.try_add((topic, 0))),
        "a commit": forged.try_end(True),
        "an abort": forged.try_end(False),
        "a marker": forged.try_marker(topic),
    }
    for partition in PARTITIONS:
        stamp, send = (*forged.identity, forged.sequences[topic, partition]), forged.client.produce_natively
        # A plain batch would take the owner's next sequence. With a higher epoch, it would fence the owner.
        plain = [records.build(["forged"], one) for one in (stamp, (forged.id, forged.epoch + 1, 0))]
        found |= {
            f"{name} in partition {partition}": error
            for name, error in [
                ("a batch", forged.try_send(topic, "forged", partition=partition)),
                ("a native batch", send(topic, partition, records.build_native("forged", stamp))),
                (
                    "a batch in a native request",
                    send(topic, partition, records.build(["forged"], stamp, wire.TRANSACTIONAL)),
                ),
                ("a plain batch", forged.client.produce(topic, plain[0], partition)[0]),
                ("a plain batch of the next epoch", forged.client.produce(topic, plain[1], partition)[0]),
            ]
        }
    return [name for name, error in found.items() if error == errors.NONE]
