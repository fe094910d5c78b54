"""The pytest plugin with the fixtures for brokers, clusters and clients. `ci/pytest --fixtures` lists them."""

import contextlib
import os
import random
import re
import shutil
import tempfile
from unittest import mock

import pytest

from harness import command, containers
from harness.testbed import Testbed

# Set on a test that has failed, and on its module.
FAILED = pytest.StashKey[bool]()
# The directory of the testbed of a test or a module.
DIRECTORY = pytest.StashKey[str]()


@pytest.fixture(scope="session")
def options(pytestconfig):
    """The parsed command line."""
    return pytestconfig.option


@pytest.fixture(scope="session")
def binary(options):
    """The path of the ouzel to test."""
    return command.ouzel(options.profile)


@pytest.fixture(scope="session")
def next_binary(options):
    """The path of the ouzel to upgrade to, which supports one more feature level."""
    return command.ouzel_next(options.profile)


@pytest.fixture
def seed(options):
    """The value of --seed, or a new seed. The report of a failed test shows it."""
    chosen = random.randrange(1 << 30) if options.seed is None else options.seed
    print(f"--seed {chosen}")
    return chosen


@pytest.fixture
def testbed(request):
    """Starts brokers, clusters, clients and disks, and ends them after the test."""
    with testbed_of(request) as made:
        yield made


@pytest.fixture(scope="module")
def module_testbed(request):
    """A testbed for the fixtures that the tests of a module share."""
    with testbed_of(request) as made:
        yield made


@pytest.fixture
def broker(testbed):
    """A running broker of the kind that --broker, --bootstrap, --nodes and --shards select."""
    return testbed.broker()


@pytest.fixture
def cluster(testbed):
    """Three running nodes, with all replicas in sync."""
    return testbed.cluster()


@pytest.fixture
def client(request, testbed, broker):
    """A stock client of `broker`. An indirect parameter names another library than confluent-kafka."""
    return testbed.client(getattr(request, "param", "confluent-kafka"), broker)


@pytest.fixture(scope="session")
def image_archive(request, binary):
    """The path of the default image with the ouzel to test."""
    containers.prepare()
    with testbed_of(request) as made:
        yield containers.build_image(binary, made.directory)


@pytest.fixture(scope="module")
def module_podman(module_testbed, image_archive):
    """A running `containers.Host` that has loaded the image. Its attribute `image` is the name."""
    return module_testbed.start(containers.Host(module_testbed, image_archive))


@pytest.fixture
def podman(module_podman):
    """The Podman of the module, without containers and volumes."""
    yield module_podman
    module_podman.clear()


@pytest.fixture(autouse=True)
def environment():
    """Undoes the changes of a test to the environment, such as a login."""
    with mock.patch.dict(os.environ):
        yield


@contextlib.contextmanager
def testbed_of(request):
    """Makes a testbed for the scope of a fixture. Its directory stays if a test of that scope fails."""
    options = request.config.option
    if options.data_dir:
        os.makedirs(options.data_dir, exist_ok=True)
    # The path of a Unix socket in the directory must fit into 108 bytes.
    name = re.sub(r"\W+", "-", request.node.name.removeprefix("test_"))[:24]
    directory = request.node.stash[DIRECTORY] = tempfile.mkdtemp(prefix=f"ouzel-{name}-", dir=options.data_dir)

    with Testbed(options, directory) as made:
        yield made

    if not options.keep and FAILED not in request.node.stash:
        shutil.rmtree(directory, ignore_errors=True)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item):
    report = yield
    if report.failed:
        for node in item.listchain():
            node.stash[FAILED] = True
            if DIRECTORY in node.stash:
                report.sections.append(("data and logs", node.stash[DIRECTORY]))
    return report
