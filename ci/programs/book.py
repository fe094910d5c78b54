"""Builds the documents into target/book with mdBook, and checks all links and anchors within the site with lychee.
Fails if docs/SUMMARY.md lacks a page, or if a page for users cites a script of ci/ or the number of a rule.
"""

import os
import re
import shutil
import subprocess
import tempfile
from pathlib import Path

from harness import command, install

TOOLS = ("mdbook", ("mdbook=0.5.2", "lychee=0.23.0"))
SUMMARY = Path("docs/SUMMARY.md")
SITE = Path(command.ROOT, "target", "book")
USER_FOLDERS = ("getting-started", "guides", "reference")
SCRIPT_OR_RULE = re.compile(r"\bci/[\w-]*|\brules?\s+[A-Z]\d+|\b[FGJMQTVX]\d\d?\b")
RELATIVE_LINK = re.compile(r"(?<=\]\()[^)#:\s]+(?=[)#])")


def main():
    command.parser("tools/book", __doc__, keep=False, profile=False).parse_args()
    os.chdir(command.ROOT)
    pages = linked_files(SUMMARY)
    if faults := "\n".join(page_faults(pages)):
        return faults

    programs = Path(install.Installed().conda(*TOOLS))
    with tempfile.TemporaryDirectory() as book:
        shutil.copy("docs/book.toml", book)
        shutil.copy("docs/book.css", book)
        gather(pages, Path(book, "src"))
        subprocess.run([programs / "mdbook", "build", book, "--dest-dir", SITE], check=True)

    built = [SITE / page.with_suffix(".html") for page in pages]
    return subprocess.run([programs / "lychee", "--offline", "--include-fragments", "--no-progress", *built]).returncode


def page_faults(pages):
    for page in [*Path().glob("*.md"), *Path("docs").rglob("*.md")]:
        if page not in pages and page != SUMMARY:
            yield f"{SUMMARY} lacks {page}"
        if page.parent.name in USER_FOLDERS:
            for cited in SCRIPT_OR_RULE.findall(page.read_text()):
                yield f"{page} is for users, and cites {cited}"


def gather(pages, source):
    """Copies the pages and the files that they link to. All keep their paths, so a link works in git and on the site."""
    for file in pages.union(*map(linked_files, pages)):
        if file.is_file():
            (source / file).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(file, source / file)

    summary = RELATIVE_LINK.sub(lambda link: os.path.normpath(SUMMARY.parent / link[0]), SUMMARY.read_text())
    (source / SUMMARY.name).write_text(summary)


def linked_files(page):
    return {Path(os.path.normpath(page.parent / link)) for link in RELATIVE_LINK.findall(page.read_text())}
