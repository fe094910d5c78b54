"""The short loop while you work: format, clippy, and the tests of the crates that changed.

Runs no doc tests, no clients and no other suite. ci/test runs those. The last line, alone, is `N passed, N failed,
N skipped`; the exit code is 0 only when nothing failed.
"""

import glob
import os
import shlex
import subprocess
import tomllib

from harness import command, dependencies, install
from harness.results import Results, Steps
from programs import lint

# Slow tests that the short loop leaves out, as `package/test`. Such a test runs anyway when one of its files changed.
SLOW = {"ouzel-broker/hostile", "ouzel-groups/migration_schedules"}
# Crates that have further tests in another crate.
TESTED_IN = {
    "broker/admin/": "broker/server/tests/broker/main.rs",
    "protocol/src/kafka/": "tools/fuzz/tests/kafka_codec.rs",
}


def targets_of(directory, changed, is_slow_too):
    """Returns (package, test targets, tests that are left out) of a changed crate."""
    with open(os.path.join(directory, "Cargo.toml"), "rb") as file:
        manifest = tomllib.load(file)
    package, targets, left_out = manifest["package"]["name"], [], []
    # A target that needs a cargo feature would build the dependencies again.
    with_features = {test["name"] for test in manifest.get("test", []) if "required-features" in test}
    # A test is one file, or a folder with `main.rs`.
    roots = [
        path.removesuffix("/main.rs")
        for path in glob.glob(f"{directory}/tests/*.rs") + glob.glob(f"{directory}/tests/*/main.rs")
    ]
    # The test of each changed file, or None for a file that tests share.
    touched = {
        next((root for root in roots if f"{path}/".startswith(f"{root}/")), None)
        for path in changed
        if path.startswith(directory + "/")
    }
    only_tests = None not in touched
    for root in sorted(roots):
        name = os.path.basename(root).removesuffix(".rs")
        if only_tests and root not in touched:
            continue
        if name in with_features or (f"{package}/{name}" in SLOW and not is_slow_too and root not in touched):
            left_out.append(f"{package}/{name}")
        else:
            targets += ["--test", name]
    if not only_tests:
        if not os.path.exists(f"{directory}/src/lib.rs"):
            targets += ["--bin", package]
        elif any(
            "#[cfg(test)]" in install.contents(path) for path in glob.glob(f"{directory}/src/**/*.rs", recursive=True)
        ):
            targets += ["--lib"]
    return package, targets, left_out


def base_commit():
    """Returns the merge base with origin/main, or else HEAD~1."""
    head = git("rev-parse", "HEAD").strip()
    base = subprocess.run(["git", "merge-base", "HEAD", "origin/main"], capture_output=True, text=True).stdout.strip()
    # A merge base that is HEAD itself would leave out the last commit. The first commit of a repository, or of a
    # shallow clone, has no parent.
    return base if base not in ("", head) else git("rev-list", "--max-count=2", "HEAD").split()[-1]


def git(*arguments):
    return subprocess.run(
        ["git", *arguments], check=True, stdout=subprocess.PIPE, encoding="utf-8", errors="replace"
    ).stdout


def main():
    parser = command.parser("ci/quick", __doc__, keep=False, profile=False)
    parser.add_argument(
        "--since",
        metavar="REV",
        help="compare with this commit (default: the merge base with origin/main, or HEAD~1); "
        "uncommitted changes count",
    )
    parser.add_argument(
        "--slow", action="store_true", help="also run the hostile clients and the schedules of group migration"
    )
    parser.add_argument("--list", action="store_true", help="print the commands instead of running them")
    asked, steps = parser.parse_args(), Steps()
    os.chdir(command.ROOT)
    revision = git("rev-parse", "--verify", f"{asked.since or base_commit()}^{{commit}}").strip()
    changed = {
        *git("diff", "--name-only", "--no-renames", revision).splitlines(),
        *git("ls-files", "--others", "--exclude-standard").splitlines(),
    }
    changed |= {other for crate, other in TESTED_IN.items() if any(path.startswith(crate) for path in changed)}
    with open("Cargo.toml", "rb") as file:
        members = tomllib.load(file)["workspace"]["members"]
    found = [
        targets_of(member, changed, asked.slow)
        for member in members
        if any(path.startswith(member + "/") for path in changed)
    ]
    packages, left_out = " ".join(package for package, _, _ in found), [test for _, _, tests in found for test in tests]
    targets = [word for _, words, _ in found for word in words if word != "--lib"] + (
        ["--lib"] if any("--lib" in words for _, words, _ in found) else []
    )
    # `--lib` builds the unit tests of all crates, and two crates can have tests of the same name.
    tests = [
        "ci/nextest",
        "--color",
        "never",
        *targets,
        "--filterset",
        " | ".join(f"package(={package})" for package, _, _ in found),
    ]
    checks = [("cargo", "fmt", "--all", "--check"), lint.CLIPPY]

    print(f"changed since {revision[:9]}: {packages or 'no crate'}")
    if left_out:
        print(f"left out: {' '.join(left_out)} (see ci/quick --help)")
    if changed & {"Cargo.toml", "Cargo.lock", "rust-toolchain.toml", ".cargo/config.toml"}:
        print("dependencies or the toolchain changed as well: run ci/test for the other crates")
    if asked.list:
        print(*map(shlex.join, checks), sep="\n")
        if targets:
            print(shlex.join(tests))
        return 0
    if not command.prepare_rust():
        return 1
    with dependencies.cached("debug"):
        for words in checks:
            steps.step(shlex.join(words), *words)
        if targets:
            steps.step("tests", *tests, count=Results.add_nextest)
    steps.heading("done")
    return steps.end()
