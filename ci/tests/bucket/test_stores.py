"""The three clouds' protocols and credentials, proxies, SSE-KMS and Object Lock. `harness.emulators` explains what
stands in for each cloud.
"""

import base64
import datetime
import json
import os
import time
import urllib.error
from pathlib import Path
from xml.etree import ElementTree

import pytest

from harness import brokers, buckets, emulators
from harness.ports import free_ports
from harness.program import execute
from harness.security.ca import NEW_KEY, openssl
from harness.tiered_topic import TieredTopic, eventually

from .findings import doctor, expect_status, run
from .test_s3 import OUTAGE, Reader, start_tiered

pytestmark = [pytest.mark.full, pytest.mark.xdist_group("stores")]

RCLONE = ("rclone", ("rclone=1.73.3",))
NO_FILE = {"remote.storage.credentials.file": "none"}
GOOD = "good: "
VERSIONING = b"<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"
OBJECT_LOCK = (
    b"<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule><DefaultRetention>"
    b"<Mode>COMPLIANCE</Mode><Days>14</Days></DefaultRetention></Rule></ObjectLockConfiguration>"
)


@pytest.fixture(autouse=True)
def no_cloud_variables(monkeypatch):
    """Keeps the developer's own cloud credentials and proxy away from ouzel."""
    for name in list(os.environ):
        if name.startswith(("AWS_", "AZURE_", "GOOGLE_")) or name.upper() in (
            "HTTP_PROXY",
            "HTTPS_PROXY",
            "ALL_PROXY",
            "NO_PROXY",
        ):
            monkeypatch.delenv(name)

    # A node that finds no credentials asks its host's metadata server, which must not be a real one.
    nobody = f"127.0.0.1:{free_ports()}"
    for name, scheme in {
        "AWS_METADATA_ENDPOINT": "http://",
        "IDENTITY_ENDPOINT": "http://",
        "GCE_METADATA_HOST": "",
        "GCE_METADATA_IP": "",
    }.items():
        monkeypatch.setenv(name, scheme + nobody)


@pytest.fixture(scope="module")
def s3(module_testbed):
    return module_testbed.start(buckets.SeaweedFs(module_testbed.mkdir("s3")))


@pytest.fixture(scope="module")
def azure(module_testbed):
    return module_testbed.start(emulators.Azurite(module_testbed.mkdir("azure")))


@pytest.fixture
def gcs(testbed, s3):
    return testbed.enter_context(emulators.GoogleFront(s3, testbed.mkdir("gcs")))


def back_up_and_destroy(testbed, settings):
    """Returns a node that has lost its disk after a backup, its tiered topic, and the id of its cluster."""
    node, topic, cluster = start_tiered(testbed, settings)
    topic.check()
    run(node, "backup", "create")
    node.kill()
    brokers.remove(node.data)
    return node, topic, cluster


def restore(node, cluster, url, *flags):
    """Restores a node, and waits until it has copied the old cluster's chunks."""
    source = ["--from", url, *flags, "--cluster", cluster]
    execute(node.binary, "backup", "verify", *source)
    execute(node.binary, "backup", "restore", *source, "--data-dir", node.data)
    node.start()
    expect_status(node, "still reads chunks from cluster", is_shown=False)


def expect_findings(testbed, store, cases):
    """Runs `ouzel doctor` for each case of settings, environment and expected text. No finding may contain a secret."""
    defaults = {"HOME": testbed.directory, "AWS_METADATA_ENDPOINT": os.environ["AWS_METADATA_ENDPOINT"]}
    for settings, environment, expected in cases:
        finding = doctor(testbed, store.settings() | settings, status=None, **defaults | environment)
        assert expected in finding, f"{finding}, with {settings} and {list(environment)}"
        assert not any(
            secret in finding for secret in (buckets.SECRET, emulators.ACCOUNT_KEY, "sig=", "PRIVATE KEY")
        ), finding


def write(path, text):
    Path(path).parent.mkdir(parents=True, exist_ok=True)
    Path(path).write_text(text)
    return path


@pytest.mark.parametrize("kind", ["s3", "gcs", "azure"])
def test_a_tiered_topic_is_backed_up_and_restored(request, testbed, kind):
    store = request.getfixturevalue(kind)
    expect_findings(testbed, store, [({}, {}, GOOD)])
    assert not [key for key in store.keys() if "/probes/" in key]

    node, topic, cluster = back_up_and_destroy(testbed, store.settings())
    # Only Azurite keeps the empty segments. SeaweedFS drops them.
    for key in ("stranger//notes", f"{cluster}/backups//notes", f"{cluster}/chunks//notes"):
        store.put(key, b"notes")
    restore(node, cluster, store.url, *store.flags())

    # Without the old chunks, the records can only come from the server-side copies.
    for key in store.keys():
        if key.startswith(f"{cluster}/chunks/"):
            store.delete(key)
    topic.check()


def test_gcs_accepts_a_service_account_from_each_source_and_gets_checksums(testbed, gcs):
    account, home = gcs.credentials.read_text(), testbed.mkdir("home")
    write(f"{home}/.config/gcloud/application_default_credentials.json", account)
    stranger = json.loads(account) | {"private_key": openssl("genpkey", "-algorithm", "RSA").decode()}

    expect_findings(
        testbed,
        gcs,
        [
            ({}, {}, GOOD),
            (NO_FILE, {"GOOGLE_SERVICE_ACCOUNT_KEY": account}, GOOD),
            (NO_FILE, {"GOOGLE_APPLICATION_CREDENTIALS": gcs.credentials}, GOOD),
            (NO_FILE, {"HOME": home}, GOOD),
            (
                {"remote.storage.credentials.file": write(testbed.path("stranger"), json.dumps(stranger))},
                {},
                "access is denied",
            ),
        ],
    )
    assert {headers.get("x-goog-hash", "").partition("=")[0] for headers in gcs.uploads()} == {"crc32c"}


def test_azure_accepts_an_account_key_or_a_shared_access_signature(testbed, azure):
    account = {"AZURE_STORAGE_ACCOUNT_NAME": emulators.ACCOUNT}
    key = {**account, "AZURE_STORAGE_ACCOUNT_KEY": emulators.ACCOUNT_KEY}
    signature = emulators.shared_access_signature()
    emulator = {
        **key,
        "AZURE_STORAGE_USE_EMULATOR": "true",
        "AZURITE_BLOB_STORAGE_URL": azure.endpoint.rpartition("/")[0],
    }
    unreachable = {"remote.storage.endpoint": f"http://127.0.0.1:{free_ports()}/{emulators.ACCOUNT}"}

    expect_findings(
        testbed,
        azure,
        [
            (NO_FILE, key, GOOD),
            # Azurite fails on a batch request with an account's signature, and that is how ouzel deletes.
            (NO_FILE | {"remote.storage.read.only": "true"}, {**account, "AZURE_STORAGE_SAS_KEY": signature}, GOOD),
            ({**NO_FILE, "remote.storage.endpoint": "none"}, emulator, GOOD),
            (
                NO_FILE,
                {**account, "AZURE_STORAGE_ACCOUNT_KEY": base64.b64encode(b"wrong").decode()},
                "access is denied",
            ),
            (NO_FILE, {**account, "AZURE_STORAGE_SAS_KEY": signature.replace("2100", "2101")}, "access is denied"),
            (NO_FILE | unreachable, {**account, "AZURE_STORAGE_SAS_KEY": signature}, "Connection refused"),
        ],
    )


def test_an_archived_blob_is_damage_and_not_an_outage(testbed, azure):
    node, topic, cluster = start_tiered(testbed, azure.settings())
    key = min(key for key in azure.keys() if key.startswith(f"{cluster}/chunks/"))
    azure.set_tier(key, "Archive")
    old = Reader(testbed, topic, 0)
    expect_status(node, "cannot be read from the bucket")

    topic.produce(4)
    topic.wait_until_tiered()
    assert OUTAGE not in run(node, "cluster", "status", status=None)

    azure.set_tier(key, "Hot")
    assert eventually(old.has_all)


def test_partitions_whose_newest_chunks_are_archived_do_not_stop_the_uploads_of_others(testbed, azure):
    node, quiet, cluster = start_tiered(testbed, azure.settings())
    for key in azure.keys():
        if key.startswith(f"{cluster}/chunks/"):
            azure.set_tier(key, "Archive")
    # A restart empties the caches, so the next upload has to read the footer of the newest chunk.
    node.stop()
    node.start()
    quiet.produce(1)

    busy = TieredTopic(node, name="busy")
    busy.produce(4)
    busy.wait_until_tiered()
    assert OUTAGE not in run(node, "cluster", "status", status=None)


def test_an_aws_profile_supplies_the_key_and_the_region(testbed, s3):
    def profile(name, secret):
        return f"[{name}]\naws_access_key_id = {buckets.KEY_ID}\naws_secret_access_key = {secret}\n"

    home, front = testbed.mkdir("home"), testbed.enter_context(emulators.Front(s3))
    credentials = write(f"{home}/.aws/credentials", profile("default", "wrong") + profile("backup", buckets.SECRET))
    config = write(f"{home}/.aws/config", "[default]\nregion = us-west-2\n[profile backup]\nregion = eu-north-1\n")
    files = {"AWS_SHARED_CREDENTIALS_FILE": credentials, "AWS_CONFIG_FILE": config}
    variables = {"AWS_ACCESS_KEY_ID": buckets.KEY_ID, "AWS_SECRET_ACCESS_KEY": buckets.SECRET}

    for environment, expected, region in [
        ({"HOME": home, "AWS_PROFILE": "backup"}, GOOD, "eu-north-1"),
        ({**files, "AWS_PROFILE": "backup"}, GOOD, "eu-north-1"),
        ({**files, "AWS_PROFILE": "backup", "AWS_DEFAULT_REGION": "ap-south-1"}, GOOD, "ap-south-1"),
        (files, "access is denied", "us-west-2"),
        ({**files, **variables, "AWS_REGION": "sa-east-1"}, GOOD, "sa-east-1"),
    ]:
        front.seen.clear()
        expect_findings(testbed, s3, [(NO_FILE | {"remote.storage.endpoint": front.endpoint}, environment, expected)])
        assert {request.headers["authorization"].split("/")[2] for request in front.seen} == {region}, environment


def test_all_requests_go_through_the_proxy(testbed, s3):
    key, certificate = Path(testbed.path("key")), Path(testbed.path("certificate"))
    openssl(
        "req",
        "-x509",
        *NEW_KEY,
        "-subj",
        "/CN=s3",
        "-addext",
        "subjectAltName=IP:127.0.0.1",
        "-addext",
        "basicConstraints=CA:FALSE",
        "-keyout",
        key,
        "-out",
        certificate,
    )
    proxy = testbed.enter_context(
        emulators.ForwardProxy(s3, write(testbed.path("both"), key.read_text() + certificate.read_text()))
    )
    # Nothing listens at this address, so any request that bypasses the proxy fails.
    nobody = f"127.0.0.1:{free_ports()}"
    plain, tls = ({"remote.storage.endpoint": f"{scheme}://{nobody}"} for scheme in ("http", "https"))
    setting, trust = {"remote.storage.proxy": proxy.endpoint}, {"SSL_CERT_FILE": certificate}

    expect_findings(
        testbed,
        s3,
        [
            (plain, {}, "Connection refused"),
            (plain, {"HTTP_PROXY": proxy.endpoint}, GOOD),
            (plain, {"HTTP_PROXY": proxy.endpoint, "NO_PROXY": "127.0.0.1"}, "Connection refused"),
            (plain | setting, {"HTTP_PROXY": f"http://{nobody}"}, GOOD),
            (tls, {"HTTPS_PROXY": proxy.endpoint, **trust}, GOOD),
            (tls | setting, trust, GOOD),
            (tls | setting, {}, "certificate"),
        ],
    )

    node, topic, cluster = back_up_and_destroy(testbed, s3.settings() | plain | setting)
    restore(
        node,
        cluster,
        s3.url,
        "--endpoint",
        f"http://{nobody}",
        "--credentials-file",
        s3.credentials,
        "--proxy",
        proxy.endpoint,
    )
    topic.check()


def test_every_s3_upload_has_a_checksum_and_every_write_names_the_kms_key(testbed, s3):
    front, key_id = testbed.enter_context(emulators.AmazonFront(s3)), "arn:aws:kms:us-east-1:111122223333:key/test"
    node, topic, cluster = back_up_and_destroy(
        testbed, s3.settings(front.endpoint) | {"remote.storage.kms.key.id": key_id}
    )
    restore(node, cluster, s3.url, *s3.flags())
    topic.check()
    node.kill()

    assert all("x-amz-checksum-sha256" in headers for headers in front.uploads())
    assert any("x-amz-copy-source" in request.headers for request in front.seen)
    for request in front.seen:
        encryption = [
            request.headers.get(emulators.KMS_HEADER + suffix)
            for suffix in ("", "-aws-kms-key-id", "-bucket-key-enabled")
        ]
        # S3 rejects a read that has these headers.
        assert encryption == (["aws:kms", key_id, "true"] if request.method == "PUT" else [None] * 3), request

    front.seen.clear()
    expect_findings(
        testbed, s3, [({"remote.storage.endpoint": front.endpoint}, {"AWS_CHECKSUM_ALGORITHM": "crc64nvme"}, GOOD)]
    )
    assert {"x-amz-checksum-crc64nvme" in headers for headers in front.uploads()} == {True}


def test_with_object_lock_a_backup_survives_an_attacker_who_overwrites_and_deletes_everything(testbed, s3):
    locked = testbed.start(buckets.SeaweedFs(testbed.mkdir("locked")))
    locked.request("PUT", "?versioning", VERSIONING)
    locked.request("PUT", "?object-lock", OBJECT_LOCK)
    # We skip `ouzel doctor`, which rightly complains that this SeaweedFS lets it copy a deleted object.
    node, topic, cluster = back_up_and_destroy(testbed, locked.settings())

    # Versions are dated in whole seconds.
    before_attack = int(time.time()) + 1
    assert eventually(lambda: time.time() > before_attack + 1)

    # These requests have an administrator's rights, which include all of the node's.
    versions = ElementTree.fromstring(locked.request("GET", f"?versions&prefix={buckets.PREFIX}{cluster}/")).findall(
        "{*}Version"
    )
    assert any("/backups/" in version.findtext("{*}Key") for version in versions)
    for version in versions:
        with pytest.raises(urllib.error.HTTPError, match="403"):
            locked.request("DELETE", f"/{version.findtext('{*}Key')}?versionId={version.findtext('{*}VersionId')}")
    for key in locked.keys():
        locked.put(key, b"ransom")
        locked.delete(key)
    execute(node.binary, "backup", "verify", "--from", locked.url, *locked.flags(), status=1)

    # This is the procedure in docs/reference/bucket.md.
    access = {
        "TYPE": "s3",
        "PROVIDER": "SeaweedFS",
        "ACCESS_KEY_ID": buckets.KEY_ID,
        "SECRET_ACCESS_KEY": buckets.SECRET,
    }
    remotes = {
        f"RCLONE_CONFIG_{name}_{option}": value
        for name, store in (("OLD", locked), ("NEW", s3))
        for option, value in {**access, "ENDPOINT": store.endpoint}.items()
    }
    moment, path = datetime.datetime.fromtimestamp(before_attack, datetime.UTC), f"{buckets.BUCKET}/{buckets.PREFIX}"
    execute(
        Path(testbed.installed.conda(*RCLONE), "rclone"),
        "copy",
        f"old,version_at='{moment:%Y-%m-%dT%H:%M:%SZ}':{path}",
        f"new:{path}",
        "--s3-no-check-bucket",
        env=os.environ | remotes,
    )

    node.settings |= s3.settings()
    restore(node, cluster, s3.url, *s3.flags())
    topic.check()
