"""The short form of `ci/nemesis --scenario topic-restore`, on one node and without faults."""

import pytest

from programs.nemesis.topic_restore.incident import Incident


@pytest.mark.full
@pytest.mark.parametrize("is_recreated", [False, True], ids=["deleted", "recreated"])
def test_running_applications_neither_repeat_nor_skip_records_of_a_restored_topic(testbed, backups, is_recreated):
    settings = backups.settings | {"auto.create.topics.enable": str(is_recreated).lower()}
    broker = testbed.ouzel(shards=2, settings=settings)
    incident = Incident(broker, testbed.installed, testbed.mkdir("applications"), "orders", is_recreated)
    violations = incident.play()
    assert not violations, "\n".join(text for _, text in violations)
