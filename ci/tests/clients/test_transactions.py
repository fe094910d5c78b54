"""All clients read the transactions of all others. With ouzel, its own client is among them."""

import pytest

from harness.options import only_if

from . import expected
from .libraries import ALL_CLIENTS, LIBRARIES, TRANSACTIONS_ONLY, is_ouzel, only_long
from .native_transactions import Native
from .transactions import (
    COMMITTED,
    LAST,
    MARKER_VALUE,
    NEEDS_ORDER,
    SHOWS_ALL,
    UNCOMMITTED,
    Producer,
    SharedPartition,
    visible,
)

pytestmark = ALL_CLIENTS

TIMEOUT_MS_MAX = 900_000
COPIED_RECORDS = 250
DONE = {"ok": None}

WRITERS = [library for library in LIBRARIES if expected.has(library, "transactions")]
# The clients that write and read only with some options.
OPTIONAL = [
    *(pytest.param(library, marks=only_long) for library in TRANSACTIONS_ONLY),
    pytest.param(Native.name, id="native", marks=only_if(is_ouzel)),
]
READERS = [library for library in LIBRARIES if library != SHOWS_ALL]
COMMITTED_READERS = [
    pytest.param(library, marks=only_if(is_ouzel) if library == NEEDS_ORDER else ()) for library in READERS
]


@pytest.fixture(scope="module")
def native(clients, options):
    """ouzel's own client, or None with another broker."""
    if not is_ouzel(options):
        return None
    client = Native(
        clients.broker, clients.testbed.example("ouzel-bench", "transactor"), clients.testbed.mkdir("native")
    )
    clients.testbed.callback(client.kill)
    return client


@pytest.fixture(scope="module")
def partition(clients, native, options):
    writers = [clients.for_transactions(library) for library in WRITERS + (TRANSACTIONS_ONLY if options.long else [])]
    shared = SharedPartition(clients.topic("all-transactions"), clients.helper)
    shared.fill([*writers, native] if native else writers)
    return shared


@pytest.fixture
def reader(request, clients, native):
    return native if request.param == Native.name else clients.for_transactions(request.param)


@pytest.mark.parametrize("writer", [*WRITERS, *OPTIONAL])
def test_the_log_has_the_records_of_a_writer_once_and_in_order(partition, writer):
    sent = [value for value in partition.endings if value.startswith(f"{writer}/")]

    assert writer not in partition.errors, partition.errors[writer]
    assert sent
    assert [value for _, value in partition.log if value in sent] == sent


@pytest.mark.parametrize("reader", [*COMMITTED_READERS, *OPTIONAL], indirect=True)
def test_read_committed_hides_the_aborted_records(partition, reader):
    assert partition.read(reader, COMMITTED) == [
        row for row in partition.log if partition.endings.get(row[1]) != "abort"
    ]


@pytest.mark.parametrize("reader", [*READERS, *OPTIONAL], indirect=True)
def test_read_uncommitted_shows_all_records(partition, reader):
    assert partition.read(reader, UNCOMMITTED) == partition.log


@pytest.mark.parametrize("level", [COMMITTED, UNCOMMITTED])
@pytest.mark.parametrize("reader", [SHOWS_ALL], indirect=True)
def test_a_reader_without_isolation_shows_all_records_between_the_markers(partition, reader, level):
    assert [row for row in partition.read(reader, level) if not MARKER_VALUE.fullmatch(row[1])] == partition.log


@only_if(is_ouzel)
def test_the_native_client_commits_aborts_fences_and_sends_offsets(clients, native):
    topic, copies = clients.topic("native-transactions"), clients.topic("native-copies")
    old, new = Producer(native, "old"), Producer(native, "new")
    committed = [f"value-{number}" for number in range(COPIED_RECORDS)]
    for name in (topic, copies):
        clients.broker.run("topic", "create", name, "--partitions", 1)

    assert old.call("init", id=topic) == DONE
    assert old.write(topic, *committed) == DONE
    assert visible(clients.helper, topic) == []
    assert old.call("commit") == DONE
    assert old.transact("abort", topic, "aborted") == DONE

    assert old.write(topic, "fenced") == DONE
    assert new.call("init", id=topic) == DONE
    assert first_word(old.call("commit")) == "fenced"
    assert new.transact("commit", topic, LAST) == DONE
    assert visible(clients.helper, topic, LAST) == [*committed, LAST]

    copier = native.started([native.transactor, clients.broker.native, "copy", copies, copies, topic, copies])
    assert visible(clients.helper, copies, LAST) == [*committed, LAST]
    last_offset = native.values(topic, COMMITTED, LAST)[-1][0]
    # The position may also be behind the last marker.
    assert clients.helper.call("stable_offset", group=copies, input=topic).get("ok") in (
        last_offset + 1,
        last_offset + 2,
    )
    copier.kill()


@only_if(is_ouzel)
def test_the_native_client_is_refused_a_timeout_above_the_maximum(native):
    assert first_word(Producer(native, "slow").call("init", id="native-slow", timeout_ms=TIMEOUT_MS_MAX + 1)) == "error"


def first_word(response):
    return response["error"]["result"] if "error" in response else "ok"
