"""Producing and reading with many shards, each of which has a small part of the broker's memory."""

import pytest

from harness import fixtures
from harness.options import only_if

from . import matrix, native, sizes
from .libraries import CODECS, ClientPool, is_single_ouzel

pytestmark = [pytest.mark.full, only_if(lambda options: is_single_ouzel(options) and not options.shards)]

SHARDS = [
    pytest.param(count, id=f"{count}-shards", marks=pytest.mark.xdist_group(f"clients-{count}-shards"))
    for count in (16, 64)
]
# kafkajs puts the batches of all partitions into one request, and confluent-kafka sends one request for each.
LIBRARIES = ["confluent-kafka", "kafkajs"]


@pytest.fixture(scope="module", params=SHARDS)
def clients(request):
    with fixtures.testbed_of(request) as testbed:
        yield ClientPool(testbed, testbed.ouzel(shards=request.param))


@pytest.mark.parametrize("codec", CODECS)
@pytest.mark.parametrize("writer", LIBRARIES)
def test_the_other_clients_read_the_records_as_sent(clients, writer, codec):
    matrix.assert_others_read(clients, LIBRARIES, writer, codec)


def test_the_native_consumer_reads_the_odd_records_of_librdkafka(clients):
    native.assert_ouzel_reads_librdkafka(clients)


@pytest.mark.parametrize("codec", CODECS)
def test_librdkafka_reads_the_records_of_the_native_producer(clients, codec):
    native.assert_librdkafka_reads_ouzel(clients, codec)


def test_the_largest_request_is_stored(clients):
    sizes.assert_largest_request_is_stored(clients)
