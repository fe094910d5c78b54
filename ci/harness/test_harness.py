"""Checks the verdict of pytest, the cache, the ports, and the direction of imports."""

import concurrent.futures
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from harness import cache, command, dependencies, ports
from harness.results import ALLOW_SKIPS

CI = Path(command.ROOT, "ci")


@pytest.fixture(autouse=True)
def empty_cache(tmp_path, monkeypatch):
    monkeypatch.setattr(cache, "ROOT", str(tmp_path / "cache"))


@pytest.mark.parametrize(
    ("source", "flags", "last_line"),
    [
        ("def test(): pass", [], "1 passed, 0 failed, 0 skipped"),
        ("def test(): assert False", [], "0 passed, 1 failed, 0 skipped"),
        ("", [], "0 passed, 1 failed, 0 skipped"),
        ("def test(): pytest.skip()", ["-n1"], "0 passed, 1 failed, 1 skipped"),
        ("def test(): pytest.skip()", ["--allow-skips"], "0 passed, 0 failed, 1 skipped"),
        ("def test(): pytest.xfail()", [], "0 passed, 1 failed, 1 skipped"),
        ("def test(): verdict.excuse('root')", [], "0 passed, 0 failed, 1 skipped"),
        ("@pytest.mark.timed\ndef test(): pass", ["-n1"], "0 passed, 1 failed, 0 skipped"),
    ],
)
def test_pytest_passes_only_if_every_test_has_passed(tmp_path, source, flags, last_line):
    file = tmp_path / "test_planted.py"
    file.write_text(f"import pytest\nfrom harness import verdict\n{source}\n")
    os.environ.pop(ALLOW_SKIPS, None)

    done = subprocess.run(
        [
            sys.executable,
            "-m",
            "pytest",
            "-c",
            CI / "pytest.ini",
            "--rootdir",
            tmp_path,
            "--confcutdir",
            tmp_path,
            *flags,
            file,
        ],
        stdout=subprocess.PIPE,
        text=True,
    )
    assert done.stdout.splitlines()[-1] == last_line
    assert (done.returncode == 0) == (" 0 failed" in last_line)


def test_an_entry_of_the_cache_is_filled_once_for_each_set_of_pins():
    filled = []
    with concurrent.futures.ThreadPoolExecutor(8) as pool:
        found = set(pool.map(lambda pin: cache.entry("kind", [pin], filled.append), "ab" * 8))
    assert sorted(filled) == sorted(found)
    assert len(found) == 2


def test_a_failed_installation_leaves_nothing_for_the_next():
    def fail(directory):
        Path(directory, "half").touch()
        raise OSError

    with pytest.raises(OSError):
        cache.entry("kind", [], fail)
    assert os.listdir(cache.entry("kind", [], lambda _: None)) == [cache.MARK]


def test_the_cache_restores_the_crates_of_the_registry_and_not_ours(tmp_path, monkeypatch):
    theirs = ["build/bytes/1/fingerprint/lib-bytes.json", "build/bytes/1/out/libbytes-1.rlib"]
    ours = ["build/ouzel-storage/2/fingerprint/lib-ouzel_storage.json", "build/ouzel-storage/2/out/lib-2.rlib"]
    monkeypatch.setattr(command, "TARGET", tmp_path)
    build = tmp_path / "debug"
    with dependencies.cached("debug"):
        for name in theirs + ours:
            (build / name).parent.mkdir(parents=True, exist_ok=True)
            (build / name).touch()
            os.utime(build / name, (7, 7))

    shutil.rmtree(build)
    with dependencies.cached("debug"):
        assert [name for name in theirs + ours if (build / name).exists()] == theirs
        assert (build / theirs[1]).stat().st_mtime == 7


def test_two_pools_never_give_the_same_port():
    first, second = ports.PortPool(), ports.PortPool()
    port = first.take(ports.BLOCK_PORTS + 1)
    assert not second.claim(port // ports.BLOCK_PORTS)
    assert not second.claim(port // ports.BLOCK_PORTS + 1)
    assert first.take() not in range(port, port + ports.BLOCK_PORTS + 1)


def test_a_suite_of_pytest_shares_code_only_through_the_harness():
    for path in CI.rglob("*.py"):
        parts = path.relative_to(CI).parts
        own = {"harness": "harness", "programs": "programs", "tests": ".".join(parts[:2])}[parts[0]]
        # The tests of a changing cluster use the load and the checks of the nemesis.
        shared = ["programs.nemesis."] if parts[0] == "tests" else []
        for module in re.findall(r"^\s*(?:from|import) ((?:programs|tests)\b\S*)", path.read_text(), re.MULTILINE):
            assert f"{module}.".startswith((f"{own}.", *shared)), f"{path} imports {module}"
