"""`ouzel backup`, and the bucket in the status, in the metrics and in the description of a topic."""

import json
import os
import re
import shutil
import subprocess

import pytest

from harness import brokers, logins
from harness.backups import Backups
from harness.results import until

LINES = "".join(f"order {number}\n" for number in range(1000))


@pytest.fixture
def bucket(testbed):
    return Backups(testbed)


@pytest.mark.parametrize("restore", ["backup restore", "cluster recover"])
def test_one_setting_makes_backups_and_one_command_restores_them(testbed, restore):
    url = f"file://{testbed.path('bucket')}"
    node = with_orders(testbed.ouzel(settings={"remote.storage.url": url}))

    number, time = re.search(r"created backup (\d+) at (\S+)", ouzel(node, "backup create")).groups()
    assert time in ouzel(node, "backup list")
    assert f"backup {number} ({time}) is intact" in ouzel(node, "backup verify")

    node.kill()
    shutil.rmtree(node.data)
    assert "--from" in ouzel(node, "backup list", status=1)
    assert as_json(node, f"backup list --from {url}")["backups"][-1]["time"] == time
    assert as_json(node, f"backup verify --from {url} --backup {time}")["is_intact"]

    ouzel(node, f"{restore} --from {url} --data-dir {node.data}")
    node.start()
    assert node.run("consume", "orders", "-e") == LINES


@pytest.mark.parametrize("folder", ["packs", "backups"])
def test_a_damaged_object_fails_the_verification_until_a_full_backup(testbed, bucket, folder):
    node = with_orders(testbed.ouzel(settings={**bucket.settings, "backup.interval.ms": 0}))
    made = as_json(node, "backup create")
    [path] = bucket.objects(folder)
    path.write_bytes(bytes(path.stat().st_size))

    report = as_json(node, "backup verify", status=1)
    assert (report["is_intact"], report["time_ms"]) == (False, made["time_ms"])
    assert path.name in report["problems"][0]
    assert ("is damaged" in ouzel(node, "backup list")) == (folder == "backups")

    ouzel(node, "backup create --full")
    ouzel(node, "backup verify")
    assert path.name in ouzel(node, f"backup verify --backup {made['time']}", status=1)


@pytest.mark.parametrize(
    "spoil", [os.unlink, lambda path: path.write_bytes(bytes(path.stat().st_size))], ids=["lost", "damaged"]
)
def test_an_unusable_pack_spoils_no_later_backup(testbed, bucket, spoil):
    node = with_orders(testbed.ouzel(settings={**bucket.settings, "backup.interval.ms": 0}))
    ouzel(node, "backup create")
    spoil(*bucket.objects("packs"))
    ouzel(node, "backup verify", status=1)

    ouzel(node, "backup create")
    ouzel(node, "backup verify")


def test_a_node_that_knows_no_backup_warns_from_its_start(testbed, bucket):
    node = testbed.ouzel(settings={**bucket.settings, "remote.storage.read.only": "true"})

    assert "no backup has been found yet" in ouzel(node, "cluster status")
    assert metric(node, "ouzel_backup_age_seconds") > 3 * metric(node, "ouzel_backup_interval_seconds")


def test_a_verification_names_the_token_that_a_restore_needs(testbed, bucket):
    token, other = (logins.create_token(testbed.binary, testbed.path(name)) for name in ("token", "other"))
    node = testbed.ouzel(settings=bucket.settings, extra=["--token-file", token])
    assert "denied access" in ouzel(node, "backup create", status=1)
    ouzel(node, f"backup create --token-file {token}")
    fingerprint = as_json(node, f"backup list --from {bucket.url}")["backups"][-1]["token"]

    verify = f"backup verify --from {bucket.url}"
    assert fingerprint in ouzel(node, verify)
    assert fingerprint in ouzel(node, f"{verify} --token-file {other}", status=1)
    assert fingerprint not in ouzel(node, f"{verify} --token-file {token}")


def test_a_backup_restores_without_its_token_only_if_the_users_are_left_out(testbed, bucket):
    token, other = (logins.create_token(testbed.binary, testbed.path(name)) for name in ("token", "other"))
    node = testbed.ouzel(settings=bucket.settings, extra=["--token-file", token])
    ouzel(node, f"user create alice --token-file {token}")
    ouzel(node, f"topic create orders --partitions 1 --token-file {token}")
    node.run("produce", "orders", "--token-file", token, lines=LINES)
    ouzel(node, f"backup create --token-file {token}")
    node.kill()
    shutil.rmtree(node.data)

    restore = f"backup restore --from {bucket.url} --data-dir {node.data} --token-file {other}"
    assert "--without-users" in ouzel(node, restore, status=1)
    ouzel(node, f"{restore} --without-users")
    node.extra = ["--token-file", other]
    node.start()
    assert node.run("consume", "orders", "-e", "--token-file", other) == LINES
    assert "alice" not in ouzel(node, f"user list --token-file {other}")
    with pytest.raises(RuntimeError):
        node.run("consume", "orders", "-e")


def test_a_restore_with_a_token_rejects_a_backup_that_has_none(testbed, bucket):
    node = with_orders(testbed.ouzel(settings=bucket.settings))
    ouzel(node, "backup create")
    token = logins.create_token(testbed.binary, testbed.path("token"))

    restore = f"backup restore --from {bucket.url} --data-dir {testbed.path('restored')} --token-file {token}"
    assert "--without-users" in ouzel(node, restore, status=1)
    ouzel(node, f"{restore} --without-users")


def test_lowering_the_retention_only_expires_later_backups(testbed, bucket):
    def numbers():
        return [backup["number"] for backup in bucket.listed()]

    settings = {"backup.interval.ms": 0, "remote.storage.delete.interval.ms": 100}
    node = with_orders(testbed.ouzel(settings=bucket.settings | settings))
    first = as_json(node, "backup create")
    assert (first["number"], first["expires_ms"] - first["time_ms"]) == (1, 24 * 3_600_000)

    node.run("topic", "delete", "orders", "--yes")
    node.run("cluster", "config", "backup.retention.ms=1")
    assert as_json(node, "backup create")["number"] == 2
    assert until([1], numbers) == [1], "with backups switched off, even the newest one expires"
    ouzel(node, "backup verify --backup 1")

    assert "--yes" in ouzel(node, f"backup delete --before 2999-01-01T00:00:00Z --from {bucket.url}", status=1)
    ouzel(node, f"backup delete 7 --yes --from {bucket.url}", status=1)
    assert numbers() == [1]
    assert as_json(node, f"backup delete 1 --yes --from {bucket.url}") == {"deleted": [1]}
    assert not bucket.objects("backups")
    assert until(set(), lambda: bucket.objects("packs")) == set()


def test_both_kinds_of_restore_report_in_json(testbed, bucket, tmp_path):
    node = with_orders(testbed.ouzel(settings=bucket.settings))
    node.run("backup", "create")

    topic = as_json(node, "backup restore --topic orders --as copy")
    assert (topic["topic"], topic["losses"]) == ("copy", []) and topic["records"] > 0
    assert isinstance(as_json(node, f"backup restore --from {bucket.url} --data-dir {tmp_path / 'restored'}"), dict)


def test_a_shorter_interval_holds_at_once(testbed, bucket):
    node = testbed.ouzel(settings=bucket.settings)
    assert until(1, lambda: len(bucket.objects("backups"))) == 1

    node.run("cluster", "config", "backup.interval.ms=200")
    assert until(True, lambda: len(bucket.objects("backups")) > 1)


def test_all_views_show_the_same_tiered_bytes(testbed, bucket):
    fast = {"remote.storage.chunk.bytes": 1024, "remote.storage.upload.interval.ms": 100}
    node = testbed.ouzel(shards=2, settings=bucket.settings | fast)
    node.run("topic", "create", "orders", "--partitions", 2)
    node.run("produce", "orders", "--partition", 1, lines="tea" * 1000)
    assert until(True, lambda: "in bucket" in node.run("topic", "describe", "orders"))

    partitions = as_json(node, "topic describe orders")["partitions"]
    size = partitions[1]["bytes"]
    assert [(row["remote_bytes"], row["remote_end"]) for row in partitions] == [(0, None), (size, 1)]
    assert json.loads(node.get("/api/v1/topics/orders")[1])["partitions"] == partitions
    assert json.loads(node.get("/api/v1/cluster/topics")[1])["topics"][0]["remote_bytes"] == size
    assert as_json(node, "cluster status")["bucket"]["remote_bytes"] == size
    assert as_json(node, "top --once --interval-ms 100")["bucket"]["remote_bytes"] == size
    assert metric(node, 'ouzel_topic_remote_bytes{topic="orders"}') == size
    assert metric(node, 'ouzel_bucket_bytes_total{request="put"}') > size


def test_an_outage_of_the_bucket_is_a_warning_until_it_ends(testbed, bucket):
    def warnings():
        # The disk of the host may cause a warning too.
        found = [warning["what"] for warning in as_json(node, "cluster status")["health"]["warnings"]]
        return [what for what in found if re.search("bucket|backup", what)]

    node = testbed.ouzel(
        settings={**bucket.settings, "backup.interval.ms": 500, "remote.storage.upload.interval.ms": 100}
    )
    ouzel(node, "backup create")
    assert metric(node, "ouzel_bucket_up") == 1

    away = bucket.directory.rename(testbed.path("away"))
    assert "bucket" in ouzel(node, "backup create", status=1)
    for words in "cannot use the bucket", "the last backup is", "a backup failed":
        assert until(True, lambda: words in str(warnings())), warnings()
    assert metric(node, "ouzel_bucket_up") == 0
    assert until(
        True, lambda: metric(node, "ouzel_backup_age_seconds") > 3 * metric(node, "ouzel_backup_interval_seconds")
    )

    away.rename(bucket.directory)
    assert until([], warnings) == []

    node.settings = {}
    node.restart()
    assert "has no bucket" in str(warnings())
    node.run("cluster", "config", "backup.interval.ms=0")
    assert warnings() == []


def test_a_node_without_a_bucket_names_the_setting_and_shows_nothing_else(testbed):
    node = with_orders(testbed.ouzel())

    for command in "create", "list", "verify":
        assert "remote.storage.url" in ouzel(node, f"backup {command}", status=1)
    assert "bucket" not in ouzel(node, "cluster status") + ouzel(node, "topic describe orders")
    assert not re.search("ouzel_(bucket|backup|untiered|topic_remote)", node.get("/metrics")[1])


def with_orders(node):
    node.run("topic", "create", "orders", "--partitions", 1)
    node.run("produce", "orders", lines=LINES)
    return node


def ouzel(node, line, status=0):
    """Runs a command, which must end with `status`. Returns stderr and then stdout."""
    environment = {**os.environ, "OUZEL_ADMIN": node.admin, "OUZEL_BOOTSTRAP": node.native}
    done = subprocess.run(
        [node.binary, *line.split()],
        env=environment,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=brokers.COMMAND_WITHIN_S,
    )
    assert done.returncode == status, done.stderr
    return done.stderr + done.stdout


def as_json(node, line, **options):
    objects = [json.loads(text) for text in ouzel(node, f"{line} --json", **options).splitlines()]
    return objects[-1]


def metric(node, series):
    return float(re.search(rf"^{re.escape(series)} (.+)$", node.get("/metrics")[1], re.MULTILINE)[1])
