"""Checks that ci/deps finds the faults that are planted in a copy of the workspace."""

import subprocess
import tempfile

import pytest

from harness import command

pytestmark = pytest.mark.full


def edge(directory, section, used):
    """Returns a command that lists a dependency in this section of a manifest only."""
    return rf"sed -i -e '/^{used}[ .]/d' -e '/^\[{section}\]/a {used} = {{ workspace = true }}' {directory}/Cargo.toml"


# Title, a part of the expected fault (None if the change is allowed), and the command that changes the copy.
CASES = [
    ("the workspace as it is", None, "true"),
    (
        "storage -> broker/core",
        "ouzel-storage must not depend on ouzel-broker-core (normal",
        edge("storage", "dependencies", "ouzel-broker-core"),
    ),
    (
        "a test of protocol using runtime",
        "ouzel-protocol must not depend on ouzel-runtime (dev",
        edge("protocol", "dev-dependencies", "ouzel-runtime"),
    ),
    (
        "bench -> broker/server",
        "ouzel-bench must not depend on ouzel-broker (normal",
        edge("bench", "dependencies", "ouzel-broker"),
    ),
    (
        "broker/server -> client outside tests",
        "ouzel-broker must not depend on ouzel-client (normal",
        edge("broker/server", "dependencies", "ouzel-client"),
    ),
    ("a test of broker/server using client", None, edge("broker/server", "dev-dependencies", "ouzel-client")),
    (
        "a crate without forbid(unsafe_code)",
        "storage/src/lib.rs lacks",
        "sed -i '/forbid(unsafe_code)/d' storage/src/lib.rs",
    ),
    (
        "a feature that changes the archives of users",
        "ouzel-protocol turns on rkyv/unaligned",
        """sed -i '/^rkyv/s/"std"/"std", "unaligned"/' Cargo.toml""",
    ),
    (
        "the broker's part of security in the client",
        "ouzel-client must not depend on ouzel-security (normal",
        edge("client", "dependencies", "ouzel-security"),
    ),
    (
        "a path that is gone",
        "names storage/src/no_such_file.rs",
        "echo 'See `storage/src/no_such_file.rs`.' >> docs/architecture.md",
    ),
    (
        "a guarantee without a test",
        "names no test for this guarantee: - No disk fails",
        "sed -i '/^## Erasure/i - No disk fails.' docs/reference/guarantees.md",
    ),
    (
        "a guarantee whose test is gone",
        "which ci/tests/test_crash.py does not have",
        "sed -i 's/^def test_/def /' ci/tests/test_crash.py",
    ),
    (
        "a limit that differs from its document",
        "says that ACL_COUNT_MAX is",
        "sed -i '/const ACL_COUNT_MAX/s/= /= 1/' broker/core/src/limits.rs",
    ),
    (
        "a lower folder that uses a higher one",
        "shard/state must not import from partitions/owner",
        "echo 'use crate::partitions::owner::Dispatched;' >> broker/server/src/shard/state.rs",
    ),
    (
        "a handler that uses the store",
        "kafka/produce.rs must reach a log through",
        "echo 'state.store.flush()' >> broker/server/src/api/kafka/produce.rs",
    ),
    (
        "a service with its own link",
        "backups.rs must call other nodes through Rpc",
        "echo 'state.peer_links.link(peer)' >> broker/server/src/services/backups.rs",
    ),
    (
        "a shard state with the fields of features",
        "move state into its service",
        r"sed -i '/^pub(crate) struct ShardState/a\    a: u8,\n    b: u8,\n    c: u8,\n    d: u8,\n    e: u8,\n    f: u8,' broker/server/src/shard/state.rs",
    ),
    (
        "another command that uses the load generator",
        "top.rs must not import ouzel-bench",
        "echo 'use ouzel_bench::report;' >> tools/cli/src/commands/top.rs",
    ),
    (
        "a larger circle of imports",
        "client may have a circle of at most",
        "echo 'use crate::producer::Producer;' >> client/src/error.rs;"
        "echo 'use crate::error::ClientError;' >> client/src/accumulator.rs",
    ),
]
COPY = """tar -C "$0" -cf - --exclude='./target*' --exclude=./.git --exclude='./ouzel-data*' . | tar -xf -"""


@pytest.mark.parametrize(("fault", "change"), [pytest.param(*case, id=title) for title, *case in CASES])
def test_only_a_fault_is_refused(fault, change):
    with tempfile.TemporaryDirectory() as copy:
        subprocess.run(["bash", "-eo", "pipefail", "-c", f"{COPY}; {change}", command.ROOT], cwd=copy, check=True)
        done = subprocess.run([f"{command.ROOT}/ci/deps", "--root", copy], stdout=subprocess.PIPE, text=True)

    assert bool(done.returncode) == bool(fault), done.stdout
    assert not fault or fault in done.stdout
