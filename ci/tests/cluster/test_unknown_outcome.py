"""A change over HTTP that a node forwards to a frozen leader of the metadata. It must be sent before the election."""

import json
import signal
import urllib.error
import urllib.request

import pytest

from harness.brokers import CHANGE_HEADERS

pytestmark = [pytest.mark.timed, pytest.mark.slow]


def test_an_unconfirmed_change_is_not_reported_as_refused(testbed):
    cluster = testbed.cluster(3, shards=1)
    leader = cluster.node(cluster.nodes[0].replica_sets()[0]["leader"])
    asked = cluster.others(leader)[0]
    request = urllib.request.Request(f"http://{asked.admin}/api/v1/topics", b'{"topic": "t"}', CHANGE_HEADERS)
    testbed.callback(leader.process.send_signal, signal.SIGCONT)
    leader.process.send_signal(signal.SIGSTOP)

    with pytest.raises(urllib.error.HTTPError) as failure:
        urllib.request.urlopen(request, timeout=30)
    body = json.load(failure.value)
    assert (failure.value.code, body["what"]) == (503, "it is not known whether topic t was created"), body
