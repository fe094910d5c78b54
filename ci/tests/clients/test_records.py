"""Each client produces with every codec, and the others read the records back."""

import pytest

from harness.options import only_if

from . import matrix, native, sizes
from .libraries import ALL_CLIENTS, CODECS, LIBRARIES, is_ouzel, is_single_ouzel

pytestmark = ALL_CLIENTS


@pytest.mark.parametrize("codec", CODECS)
@pytest.mark.parametrize("writer", LIBRARIES)
def test_the_other_clients_read_the_records_as_sent(clients, writer, codec):
    matrix.assert_others_read(clients, LIBRARIES, writer, codec)


@only_if(is_ouzel)
def test_the_native_consumer_reads_the_odd_records_of_librdkafka(clients):
    native.assert_ouzel_reads_librdkafka(clients)


@only_if(is_ouzel)
@pytest.mark.parametrize("codec", CODECS)
def test_librdkafka_reads_the_records_of_the_native_producer(clients, codec):
    native.assert_librdkafka_reads_ouzel(clients, codec)


@only_if(is_single_ouzel)
def test_the_largest_request_is_stored(clients):
    sizes.assert_largest_request_is_stored(clients)
