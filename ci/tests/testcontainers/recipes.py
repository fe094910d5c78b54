"""Reads the recipes of the page, and builds them with the dependencies that it names.

The function of a language returns the command that runs its recipe. pins/ has the indirect dependencies of Go and Rust.
"""

import os
import re
import shutil
from pathlib import Path

from harness import cache, command
from harness.install import need
from harness.program import execute

PAGE = Path(command.ROOT, "docs/getting-started/testcontainers.md")
PINS = Path(__file__).with_name("pins")
# Testcontainers needs a newer Node than Debian has.
NODE = ("node-runtime", ("nodejs=24",))
MANIFEST = """[package]
name = "recipe"
version = "0.1.0"
edition = "2024"

[profile.dev]
debug = false

[workspace]
"""


class Recipe:
    """A section of the page, after the replacements in `changes`."""

    def __init__(self, heading, changes=()):
        self.text = PAGE.read_text().split(f"\n## {heading}\n")[1].split("\n## ")[0]
        for old, new in dict(changes).items():
            assert old in self.text, f"the section {heading} lacks {old}"
            self.text = self.text.replace(old, new)

    def dependencies(self):
        return tuple(re.findall(r"`(\S+)`", re.search(r"^Dependencies: .*", self.text, re.MULTILINE)[0]))

    def code(self, language):
        return re.search(rf"^```{language}\n(.*?)^```", self.text, re.MULTILINE | re.DOTALL)[1]

    def write(self, language, path):
        path.write_text(self.code(language))
        return path


def java(recipe, installed, directory):
    jars = installed.jars("testcontainers-java", recipe.dependencies())
    return [
        need("java"),
        "-XX:TieredStopAtLevel=1",
        "-cp",
        f"{jars}/*",
        recipe.write("java", directory / "Recipe.java"),
    ]


def go(recipe, installed, directory):
    for module in recipe.dependencies():
        assert module.replace("@", " ") + "\n" in (PINS / "go.mod").read_text(), f"{PINS}/go.mod lacks {module}"
    for name in ("go.mod", "go.sum"):
        shutil.copy(PINS / name, directory)
    recipe.write("go", directory / "main.go")

    execute(
        "nice",
        installed.go_compiler(),
        "build",
        "-mod=readonly",
        "-buildvcs=false",
        cwd=directory,
        env={**os.environ, "GOTOOLCHAIN": "local", "GOFLAGS": ""},
    )
    return [directory / "recipe"]


def python(recipe, installed, directory):
    return [
        installed.python("testcontainers-python", recipe.dependencies()),
        recipe.write("python", directory / "recipe.py"),
    ]


def node(recipe, installed, directory):
    (directory / "node_modules").symlink_to(installed.node("testcontainers-node", recipe.dependencies()))
    return [Path(installed.conda(*NODE), "node"), recipe.write("js", directory / "recipe.mjs")]


def rust(recipe, _installed, directory):
    (directory / "src").mkdir()
    recipe.write("rust", directory / "src/main.rs")
    (directory / "Cargo.toml").write_text(MANIFEST + recipe.code("toml"))
    shutil.copy(PINS / "Cargo.lock", directory)
    shutil.copy(Path(command.ROOT, "rust-toolchain.toml"), directory)

    target = Path(cache.ROOT, "testcontainers-target")
    with cache.locked(target.name):
        execute("nice", "cargo", "build", "--quiet", "--locked", "--jobs=1", "--target-dir", target, cwd=directory)
        return [shutil.copy(target / "debug/recipe", directory)]


LANGUAGES = {"Java": java, "Go": go, "Python": python, "Node": node, "Rust": rust}
