"""Tests the Rust client as a user's program builds it: from a crate outside the workspace, which keeps archives of its own
with rkyv. For each choice of rkyv's features, the program's archives must have the bytes of that choice, and the client
must read and write the golden native batches. Needs cargo.
"""
import shutil
import subprocess
import tempfile
from pathlib import Path

from suites import command
from suites.results import Results

ROOT = Path(command.ROOT)
# The program's features of rkyv, and its archive of `(1u8, 1000usize)` without ouzel.
CHOICES = {
    "": "01000000e8030000",
    "big_endian pointer_width_64": "010000000000000000000000000003e8",
    "unaligned pointer_width_16": "01e803",
}
MANIFEST = """
[package]
name = "dependent"
edition = "2024"

[dependencies]
ouzel-client = {{ path = "{root}/client" }}
rkyv = {{ version = "0.8", features = {features} }}

[profile.dev]
debug = false

[workspace]
"""


def main():
    command.parser("ci/dependent", __doc__, keep=False, profile=False).parse_args()
    command.prepare_rust()
    results = Results()
    with tempfile.TemporaryDirectory() as directory:
        crate = Path(directory)
        (crate / "src").mkdir()
        shutil.copy(Path(__file__).with_name("main.rs"), crate / "src")
        # The lock file keeps the versions of the workspace. It has no say in features.
        for name in ("Cargo.lock", "rust-toolchain.toml"):
            shutil.copy(ROOT / name, crate)
        for features, wanted in CHOICES.items():
            (crate / "Cargo.toml").write_text(MANIFEST.format(root=ROOT, features=features.split()))
            words = ["cargo", "run", "--quiet", "--target-dir", Path(command.TARGET, "dependent"), "--", ROOT / "protocol/tests/golden"]
            done = subprocess.run(words, cwd=crate, stdout=subprocess.PIPE, text=True)
            choice = features or "default features"
            results.check(done.returncode == 0, f"{choice}: the client reads and writes native batches")
            if not results.check(done.stdout.strip() == wanted, f"{choice}: the program's own archive keeps its bytes"):
                print(f"expected {wanted}, got {done.stdout}")
    return results.end()
