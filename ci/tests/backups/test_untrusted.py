"""The backup commands trust neither the node that names a bucket, nor whoever can write to that bucket."""
import socket

import pytest


@pytest.mark.parametrize("words", [["list"], ["verify"], ["delete", "1"], ["restore", "--topic", "orders"]])
def test_no_command_contacts_an_endpoint_that_only_a_node_has_named(testbed, backups, words):
    with socket.create_server(("127.0.0.1", 0)) as server:
        endpoint = f"http://127.0.0.1:{server.getsockname()[1]}"
    credentials = testbed.mkdir("node") + "/credentials"
    with open(credentials, "w") as file:
        file.write("[default]\naws_access_key_id=a\naws_secret_access_key=b\n")
    node = testbed.ouzel(settings={"remote.storage.url": "s3://b/ouzel", "remote.storage.endpoint": endpoint,
                                   "remote.storage.credentials.file": credentials})

    refusal = backups.report("backup", *words, "-b", node.bootstrap, "--credentials-file", credentials, status=1)
    assert f"add --endpoint {endpoint}" in refusal
