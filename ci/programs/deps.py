"""Checks the structure of the workspace: the dependencies between our crates, the imports between the folders and files
of a crate (ci/programs/circles.py), that `unsafe` is forbidden in every crate except runtime, the features that the
client turns on in its users' programs, that every path in docs/architecture.md exists, and the documents of guarantees
and limits (ci/programs/documents.py). Needs cargo.
"""

import json
import re
import subprocess
from pathlib import Path

from harness import command
from programs import circles, documents

# The allowed dependencies, from docs/architecture.md. A crate that is not in this table is refused, so that a new crate
# is a decision.
ALLOWED = {
    "ouzel-protocol": "",
    "ouzel-runtime": "",
    "ouzel-security": "ouzel-protocol",
    "ouzel-storage": "ouzel-runtime ouzel-protocol",
    "ouzel-broker-core": "ouzel-protocol",
    "ouzel-groups": "ouzel-protocol ouzel-broker-core",
    "ouzel-transactions": "ouzel-protocol ouzel-broker-core",
    "ouzel-remote": "ouzel-protocol ouzel-security ouzel-broker-core",
    "ouzel-bucket": "ouzel-protocol ouzel-remote",
    "ouzel-schemas": "ouzel-protocol",
    "ouzel-broker": "ouzel-protocol ouzel-security ouzel-runtime ouzel-storage ouzel-broker-core ouzel-groups "
    "ouzel-transactions ouzel-remote",
    "ouzel-admin": "ouzel-protocol ouzel-security ouzel-runtime ouzel-broker-core ouzel-groups ouzel-broker "
    "ouzel-client ouzel-admin-api ouzel-schemas",
    "ouzel-client": "ouzel-protocol",
    "ouzel-admin-api": "ouzel-client ouzel-protocol",
    "ouzel-toolkit": "ouzel-client ouzel-protocol",
    "ouzel-migration": "ouzel-client ouzel-protocol ouzel-toolkit",
    "ouzel-mirror": "ouzel-client ouzel-protocol ouzel-toolkit ouzel-migration",
    "ouzel-bench": "ouzel-client ouzel-protocol ouzel-toolkit ouzel-admin-api",
    "ouzel": "ouzel-protocol ouzel-security ouzel-runtime ouzel-storage ouzel-broker-core ouzel-groups ouzel-broker "
    "ouzel-admin ouzel-admin-api ouzel-client ouzel-toolkit ouzel-migration ouzel-bench ouzel-remote ouzel-bucket "
    "ouzel-schemas ouzel-mirror",
    "ouzel-next": "ouzel ouzel-protocol",
    "ouzel-sim": "ouzel-broker ouzel-broker-core ouzel-storage ouzel-runtime ouzel-protocol ouzel-remote",
    "ouzel-fuzz": "ouzel-broker ouzel-broker-core ouzel-storage ouzel-runtime ouzel-protocol ouzel-security "
    "ouzel-transactions ouzel-remote ouzel-schemas ouzel-admin",
    "ouzel-vdisk": "",
}
# Further edges for tests and examples. The broker is tested through the real client and admin server.
ALLOWED_IN_TESTS = {("ouzel-broker", "ouzel-client", "dev"), ("ouzel-broker", "ouzel-admin", "dev")}
# The crates that users depend on.
PUBLIC_CRATES = ("ouzel-client", "ouzel-protocol")
# The features that those crates may turn on. Cargo unifies features over a user's whole program, so a feature belongs
# here only if it changes neither a format nor a result for the other users of its crate (rule F2).
HARMLESS_FEATURES = {
    "aws-lc-rs": "aws-lc-sys",
    "base64": "default",
    "bytes": "default",
    "crc-fast": "std",
    "crc32c": "default",
    "flate2": "runtime_detection zlib-rs",
    "futures-util": "alloc sink",
    "lz4_flex": "default",
    "parking_lot": "default",
    "rand": "std thread_rng",
    "rkyv": "bytecheck std",
    # Known cost: if a program also turns on `ring`, rustls has no default provider until the program installs one.
    "rustls": "aws_lc_rs std tls12",
    "rustls-native-certs": "default",
    "serde": "default derive",
    "serde_json": "default",
    "snap": "default",
    "strum": "default derive",
    "tempfile": "default",
    "thiserror": "default",
    "tokio": "default io-util macros net process rt rt-multi-thread signal sync time",
    "tracing": "std",
    "twox-hash": "xxhash32",
    "zerocopy": "default derive",
}
UNSAFE_CRATE = "ouzel-runtime"
# The modules of the server that reach a log only through partitions/, and the parts of a shard that they must not name.
HANDLERS = ("api/kafka", "api/native", "services/coordinators", "services/groups", "services/transactions")
LOG_ACCESS = re.compile(r"\.store\b(?!\()|\.replica\(|\.replicas\s*\.borrow")
# Features call other nodes through Rpc. Only these parts of the server may use a link: Rpc itself, replication, and the
# code that connects the links.
LINK_USERS = ("peers/", "shard/rpc.rs", "replication/", "cluster.rs", "cluster/connect.rs")
LINK_ACCESS = re.compile(r"\bLink\b|peer_links\s*\.(link|connected|connected_to_node|relay_for)\(|\.links\s*\.borrow")
# A feature keeps its state in its own service, and not in the struct that all code shares.
SHARD_STATE_FIELDS_MAX = 25
# A word in back quotes that looks like a path of this repository. It may be a glob.
PATH = re.compile(
    r"(\.ci|bench|broker|ci|client|docs|protocol|runtime|security|storage|tools)/"
    r"|[A-Za-z.-]+\.(md|toml|lock)$"
)


def main():
    parser = command.parser("ci/deps", __doc__, keep=False, profile=False, skips=False)
    parser.add_argument("--root", metavar="DIR", type=Path, default=command.ROOT, help="check the workspace in DIR")
    parser.add_argument("--circles", action="store_true", help="list the files of each circle, and check imports only")
    asked = parser.parse_args()
    root = asked.root.resolve()
    faults = list(circles.faults(root, asked.circles))
    if not asked.circles:
        faults += [
            *crate_faults(root),
            *handler_faults(root),
            *service_faults(root),
            *bench_faults(root),
            *level_faults(root),
            *path_faults(root),
        ]
        faults += [*documents.guarantee_faults(root), *documents.limit_faults(root)]
    for line in [*faults, f"{len(faults)} fault(s)"]:
        print(f"ci/deps: {line}")
    return int(bool(faults))


def crate_faults(root):
    """Yields the forbidden dependencies between our crates, and the crates that permit `unsafe`."""
    # The lock file of this repository must be current, unlike that of a copy. `--no-deps` does not read it.
    if root.samefile(command.ROOT):
        metadata(root, "--locked", "--filter-platform", "x86_64-unknown-linux-gnu")
    packages = metadata(root, "--no-deps")["packages"]
    edges = {
        (package["name"], used["name"], used["kind"] or "normal")
        for package in packages
        for used in package["dependencies"]
        if used.get("path")
    }
    print(f"{len(edges)} edges between {len(packages)} crates")
    if not edges:
        yield "no edge between our crates was seen: the output of cargo metadata changed"
    for name, used, kind in sorted(edges - ALLOWED_IN_TESTS):
        if name in ALLOWED and used not in ALLOWED[name].split():
            yield f"{name} must not depend on {used} ({kind} dependency)"
    for package in packages:
        if package["name"] in PUBLIC_CRATES:
            yield from feature_faults(package)
        if package["name"] not in ALLOWED:
            yield f"crate {package['name']} is not in the table of allowed edges"
        for file in () if package["name"] == UNSAFE_CRATE else ("src/lib.rs", "src/main.rs"):
            source = Path(package["manifest_path"]).parent / file
            if source.exists() and not re.search(r"(?m)^#!\[forbid\(unsafe_code\)\]", source.read_text()):
                yield f"{source.relative_to(root)} lacks #![forbid(unsafe_code)]"


def handler_faults(root):
    """Yields the handlers and coordinators that use the store or a replica themselves."""
    server = root / "broker/server/src"
    for name in HANDLERS:
        for source in [server / f"{name}.rs", *sorted((server / name).rglob("*.rs"))]:
            if LOG_ACCESS.search(source.read_text()):
                yield f"{source.relative_to(root)} must reach a log through PartitionLeader or PartitionLog"


def service_faults(root):
    """Yields the code that bypasses Rpc, and a ShardState that has grown too large."""
    server = root / "broker/server/src"
    for source in sorted(server.rglob("*.rs")):
        code = circles.COMMENTS_AND_STRINGS.sub("", source.read_text())
        if LINK_ACCESS.search(code) and not str(source.relative_to(server)).startswith(LINK_USERS):
            yield f"{source.relative_to(root)} must call other nodes through Rpc"

    struct = re.search(r"(?s)struct ShardState \{.*?\n\}", (server / "shard/state.rs").read_text())[0]
    fields = len(re.findall(r"(?m)^    (?:pub\S* )?\w+:", struct))
    if fields > SHARD_STATE_FIELDS_MAX:
        yield f"ShardState has {fields} fields, but may have {SHARD_STATE_FIELDS_MAX}: move state into its service"


def bench_faults(root):
    """Yields the files of the CLI that import the load generator, except those of `ouzel bench`."""
    cli = root / "tools/cli/src"
    for source in sorted(cli.rglob("*.rs")):
        if "ouzel_bench" in source.read_text() and not source.with_suffix("").is_relative_to(cli / "commands/bench"):
            yield f"{source.relative_to(root)} must not import ouzel-bench, which only measures"


def level_faults(root):
    """Yields the files outside of tools/next that turn on the test-only feature level."""
    for source in sorted(source for crate in circles.LARGEST for source in (root / crate / "src").rglob("*.rs")):
        if "::support_test_level" in source.read_text():
            yield f"{source.relative_to(root)} must not turn on the test-only feature level, which must never be shipped"


def feature_faults(package):
    """Yields the features that a public crate turns on in other crates, unless they are known to be harmless."""
    for used in package["dependencies"]:
        if used["kind"] == "dev":
            continue
        features = {*used["features"], *(["default"] if used["uses_default_features"] and not used.get("path") else [])}
        for feature in sorted(features.difference(HARMLESS_FEATURES.get(used["name"], "").split())):
            yield f"{package['name']} turns on {used['name']}/{feature} for its users: see HARMLESS_FEATURES"


def metadata(root, *flags):
    done = subprocess.run(["cargo", "metadata", "--format-version=1", *flags], cwd=root, stdout=subprocess.PIPE)
    if done.returncode:
        raise SystemExit("ci/deps: cargo metadata failed")
    return json.loads(done.stdout)


def path_faults(root):
    """Yields the paths in the pages for contributors that match no file."""
    for name in ("docs/architecture.md", "docs/internals/recipes.md", "docs/internals/testing.md"):
        if not (root / name).exists():
            yield f"{name} is missing"
            continue
        for path in sorted(set(re.findall(r"`([^`\s]+)`", (root / name).read_text()))):
            if PATH.match(path) and not any(root.glob(path.rstrip("/"))):
                yield f"{name} names {path}, which does not exist"
