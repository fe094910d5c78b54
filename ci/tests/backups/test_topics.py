"""`ouzel backup restore --topic`, which restores one topic into a running cluster."""

import contextlib

import pytest

from harness.transactions.client import Client
from harness.transactions.producer import Producer
from tests.backups.sites import TOPIC, add_prices, drill, missing


def records_of(site, topic):
    """Returns what a `read_committed` consumer gets from each partition, with the offsets and timestamps."""
    return {
        partition: [(one.offset(), one.timestamp(), one.key(), one.value()) for one in messages]
        for partition, messages in site.client.messages(topic).items()
    }


def offsets_of(site, topic):
    return [offset for offset, *_ in records_of(site, topic)[0]]


@pytest.mark.parametrize("production", [1, pytest.param(3, marks=pytest.mark.slow)], indirect=True)
def test_a_deleted_topic_comes_back_with_its_offsets_and_settings(backups, production):
    production.client.configure(TOPIC, "max.message.bytes", "123456")
    production.broker.run("topic", "delete-records", TOPIC, "--before", 7, "--yes")
    original = records_of(production, TOPIC)
    production.back_up()
    assert "--as" in production.restore_topic(TOPIC, status=1), "an existing topic is never overwritten"

    production.broker.run("topic", "delete", TOPIC, "--yes")
    production.back_up()
    production.restore_topic(TOPIC)
    assert records_of(production, TOPIC) == original
    assert production.client.range(TOPIC) == (7, 103)
    assert production.client.config(TOPIC, "max.message.bytes") == "123456"

    production.produce(range(103, 110))
    production.broker.kill()
    production.broker.start()
    assert production.numbers() == offsets_of(production, TOPIC) == list(range(7, 110))
    assert drill(backups, *production.back_up()).numbers() == list(range(7, 110))


@pytest.mark.parametrize("production", [1, pytest.param(3, marks=pytest.mark.slow)], indirect=True)
@pytest.mark.parametrize("policy", ["delete", "compact"])
def test_a_copy_of_a_topic_has_only_its_committed_records(testbed, production, policy):
    """The records of the policy `delete` come from chunks, and those of `compact` from packs."""
    client = testbed.enter_context(contextlib.closing(Client(production.broker.bootstrap)))
    client.reconnects = True
    topic = client.create(3, {"cleanup.policy": policy})
    first, second = (Producer(client, protocol).init() for protocol in (1, 2))
    for number in range(10):
        for partition in 0, 1:
            first.send(topic, (f"first {number}", "x" * 300), partition=partition)
            second.send(topic, (f"second {number}", "x" * 300), partition=partition)
        first.end(number % 2 == 0)
        second.end(number % 3 == 0)
    for partition in 0, 1:
        client.settle(topic, partition)
    if policy == "delete":
        production.wait_for_tier(30, topic)

    # A record after an open transaction has to come back too, although no consumer could read it yet.
    first.send(topic, ("open", "x"))
    client.append(topic, ("plain", "x"))
    first.send(topic, ("open", "x"))
    ends = [client.end_offset(topic, partition) for partition in range(3)]
    *_, number = production.back_up()
    first.abort()
    client.settle(topic)
    original = records_of(production, topic)
    assert [len(original[partition]) for partition in (0, 1)] == [10, 9]
    client.append(topic, ("later", "x"))
    production.back_up()

    production.restore_topic(topic, "--as", "copy", "--backup", number, "--config", "retention.ms=99999999")
    assert records_of(production, "copy") == original
    assert [client.offset("copy", partition) for partition in range(3)] == ends
    assert not any(record.key == b"open" for record in client.read("copy", isolation=0))
    assert production.client.config("copy", "cleanup.policy") == policy
    assert production.client.config("copy", "retention.ms") == "99999999"
    assert client.append("copy", ("next", "x")) == ends[0]


def test_a_topic_that_became_compacted_after_a_deletion_can_be_restored(production):
    production.client.create("prices", **{"cleanup.policy": "compact,delete"})
    production.produce(range(9), "prices")
    production.broker.run("topic", "delete-records", "prices", "--before", 4, "--yes")
    production.client.configure("prices", "cleanup.policy", "compact")
    production.back_up()

    production.restore_topic("prices", "--as", "copy")
    assert production.numbers("copy") == offsets_of(production, "copy") == list(range(4, 9))


def test_an_unfinished_topic_is_shown_as_such_until_the_restore_is_repeated(production):
    packs = add_prices(production)
    with missing(packs[1]):
        assert packs[1].name in production.restore_topic("prices", "--as", "copy", status=1)
    assert "is being restored" in production.broker.run("topic", "describe", "copy")
    assert "restoring" in production.broker.run("topic", "list")
    assert production.warns("topics being restored: copy")

    production.restore_topic("prices", "--as", "copy", "--config", "retention.ms=-1")
    assert production.client.config("copy", "retention.ms") == "-1"
    assert not production.warns("being restored")
    production.produce([13], "copy")
    assert production.numbers("copy") == offsets_of(production, "copy") == list(range(14))


def test_a_topic_restore_that_accepts_a_loss_skips_only_the_lost_objects(production):
    packs = add_prices(production)
    chunk = production.objects("chunks")[2]
    base, end = map(int, chunk.name.split("-")[:2])
    for topic, lost, rest in ("prices", packs[1], [*range(9), 12]), (TOPIC, chunk, [*range(base), *range(end, 103)]):
        copy = f"{topic}-copy"
        with missing(lost):
            assert "--accept-loss" in production.restore_topic(topic, "--as", copy, status=1)
            assert lost.name in production.restore_topic(topic, "--as", copy, "--accept-loss")
        assert production.numbers(copy) == offsets_of(production, copy) == rest


def test_a_topic_restore_lists_every_loss_before_it_asks_to_accept_them(production):
    lost = production.objects("chunks")[1:4:2]
    production.back_up()
    with missing(lost[0]), missing(lost[1]):
        report = production.restore_topic(TOPIC, "--as", "copy", status=1)
    assert [chunk.name in report for chunk in lost] == [True, True]


def test_a_restore_does_not_silently_continue_one_that_may_have_skipped_records(production):
    packs = add_prices(production)
    with missing(packs[1]):
        production.restore_topic("prices", "--as", "copy", status=1)
    # This run has been allowed to skip records by the time that it fails.
    production.restore_topic("prices", "--as", "copy", "--accept-loss", "--config", "no.such.setting=1", status=1)

    assert "may have skipped records" in production.restore_topic("prices", "--as", "copy", status=1)
    assert "may have skipped records" in production.restore_topic("prices", "--as", "copy", "--accept-loss")


def test_a_restore_warns_of_a_recreated_topic_and_names_a_damaged_backup(production):
    production.back_up()
    production.client.create("events")
    *_, first = production.back_up()
    production.broker.run("topic", "delete", "events", "--yes")
    production.client.create("events")
    production.back_up()
    assert f"backup {first} " in production.restore_topic("events", "--as", "copy")

    for path in production.objects("backups")[-2:]:
        path.write_bytes(path.read_bytes()[:-1])
    assert "damaged" in production.restore_topic("events", "--as", "other", status=1)
