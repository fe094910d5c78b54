"""The backup commands trust neither the node that names a bucket, nor whoever can write to that bucket."""

import socket
import struct

import pytest

from harness import wire
from harness.security.deployment import Deployment


@pytest.mark.parametrize("words", [["list"], ["verify"], ["delete", "1"], ["restore", "--topic", "orders"]])
def test_no_command_contacts_an_endpoint_that_only_a_node_has_named(testbed, backups, words):
    with socket.create_server(("127.0.0.1", 0)) as server:
        endpoint = f"http://127.0.0.1:{server.getsockname()[1]}"
    credentials = testbed.mkdir("node") + "/credentials"
    with open(credentials, "w") as file:
        file.write("[default]\naws_access_key_id=a\naws_secret_access_key=b\n")
    node = testbed.ouzel(
        settings={
            "remote.storage.url": "s3://b/ouzel",
            "remote.storage.endpoint": endpoint,
            "remote.storage.credentials.file": credentials,
        }
    )

    refusal = backups.report("backup", *words, "-b", node.bootstrap, "--credentials-file", credentials, status=1)
    assert f"add --endpoint {endpoint}" in refusal
    if "delete" in words:
        flags = ["-b", node.bootstrap, "--credentials-file", credentials, "--endpoint", endpoint]
        assert "add --from s3://b/ouzel" in backups.report("backup", *words, *flags, status=1)


def test_the_token_reveals_swapped_topic_names_to_every_command_that_reads_a_backup(testbed, backups):
    deployment = testbed.enter_context(Deployment(testbed.binary, testbed.directory, testbed.installed))
    node = deployment.node(shards=1, settings=backups.settings)
    node.run("topic", "create", "payments", "web-logs")
    node.run("backup", "create")
    assert "is intact" in node.run("backup", "verify")

    newest = max(backups.objects("backups"))
    swapped = (
        newest.read_bytes()[:-4]
        .replace(b"payments", b"\0swapped")
        .replace(b"web-logs", b"payments")
        .replace(b"\0swapped", b"web-logs")
    )
    newest.write_bytes(swapped + struct.pack("<I", wire.crc32c(swapped)))

    cluster = ["restore", "--from", backups.url, "--data-dir", deployment.path("restored")]
    topic = ["restore", "--topic", "web-logs", "--as", "copy"]
    for words in (
        ["verify"],
        ["verify", "--quick"],
        cluster,
        [*cluster, "--without-users"],
        topic,
        [*topic, "--trust-backup"],
    ):
        done = node.command_line("backup", *words)
        assert done.returncode == 1 and "someone has changed it" in done.stdout + done.stderr, words

    # A forger can also change the token's fingerprint in the header, so that the right token looks like the wrong one.
    header = swapped[:48] + b"deadbeef" + swapped[56:92]
    swapped = header + struct.pack("<I", wire.crc32c(header)) + swapped[96:]
    newest.write_bytes(swapped + struct.pack("<I", wire.crc32c(swapped)))
    for words in cluster, topic:
        assert "could be forged" in node.command_line("backup", *words).stderr, words
    assert "no token vouches for this backup" in node.run("backup", *cluster, "--without-users")


def test_a_secure_cluster_only_takes_a_topic_from_a_backup_with_another_token_if_the_user_insists(
    testbed, production, backups
):
    cluster, *_ = production.back_up()
    node = testbed.enter_context(Deployment(testbed.binary, testbed.directory, testbed.installed)).node(shards=1)
    words = ["backup", "restore", "--topic", "orders", "--from", backups.url, cluster]
    assert "--trust-backup" in node.command_line(*words).stderr
    assert "restored 103 records" in node.run(*words, "--trust-backup")
