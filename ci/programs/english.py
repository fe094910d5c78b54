"""Checks the English of added lines: comments, documents, strings, test names and commit messages.

Reads the lines that were added since a commit, in commits and in the working tree. Prints `file:line: rule: text` for
each fault. The patterns miss many faults on purpose: a false alarm would cost more than a missed one.
"""

import re
import subprocess

COLUMNS_MAX = 120

# Planted faults and the patterns themselves.
EXCLUDED = ("ci/programs/english.py",)

# Names of tests count as well, so an underscore may stand beside the word.
WORDS = re.compile(r"(?<![A-Za-z])(whoever|whatever|that which)(?![A-Za-z])", re.IGNORECASE)

# "from what it was told", "of what each retains". Not "of what kind", and not "depends on what": those are questions.
AFTER_PREPOSITION = re.compile(
    r"\b(?:of|from|for|with|by|behind|beside|beyond|than) what (?!(?:kind|type|sort|size|extent|degree)\b)[a-z]"
)
# "What a client sent is dropped." A question ends in a question mark, and a heading has no full stop.
STATEMENT = re.compile(r"(?:^|[.!?] )What [^.?!:|]*[a-z`)]\.(?:\s|$)")
# "/// What a client is told": the comment of an item begins with a verb or a noun. "What changed:" is a heading.
ITEM = re.compile(r"^\s*//[/!] What (?!\w+:)[^?]*$")

RUST = re.compile(r"^\s*//")
SCRIPT = re.compile(r"^\s*#(?!!)")
# Strings with a space are messages. Raw strings and escapes need no more care than this.
STRING = re.compile(r'"((?:[^"\\]|\\.)* (?:[^"\\]|\\.)*)"')
COMMENT_IN_CODE = {"rust": re.compile(r"(?<!:)//.*$"), "script": re.compile(r"(?:^|\s)#\s.*$")}


def kind_of(path, first_line):
    """Returns `rust` (and other languages with //), `script`, `document`, or None for files that are not checked."""
    if path.startswith(EXCLUDED):
        return None
    if path.endswith((".rs", ".js", ".java", ".go", ".c", ".h")):
        return "rust"
    if path.endswith((".py", ".sh", ".toml", ".yml", ".yaml", ".service", ".properties")):
        return "script"
    if path.endswith(".md"):
        return "document"
    if path == "ci/prepare" or re.match(r"#!.*\b(bash|sh|python3?)\b", first_line):
        return "script"
    return None


def prose_of(kind, text):
    """Returns the parts of a line that people read."""
    if kind == "document":
        return [text]
    comment = COMMENT_IN_CODE[kind].search(text)
    code = text[: comment.start()] if comment else text
    parts = [found.group(1) for found in STRING.finditer(code)]
    if comment:
        parts.append(re.sub(r"^\s*(//[/!]?|#)\s?", "", comment.group(0)))
    return parts


def is_too_long(kind, text):
    """Returns whether a comment line could be wrapped and is not. Tables and single long words cannot be."""
    marker = {"rust": RUST, "script": SCRIPT}.get(kind)
    if marker is None or len(text) <= COLUMNS_MAX or not marker.match(text):
        return False
    words = re.sub(r"^\s*(//[/!]?|#)\s*", "", text)
    return not words.startswith("|") and max(map(len, words.split())) < COLUMNS_MAX - 20


def faults_of(kind, text):
    """Returns the rules that a line breaks."""
    faults = []
    found = WORDS.search(text)
    if found:
        faults.append(f'name the subject instead of "{found.group(1).lower()}"')
    parts = prose_of(kind, text)
    is_heading = kind == "document" and text.lstrip().startswith("#")
    if any(AFTER_PREPOSITION.search(part) for part in parts) or (
        not is_heading and any(STATEMENT.search(part) for part in parts)
    ):
        faults.append('name the thing instead of "what ..."')
    elif kind == "rust" and ITEM.match(text):
        faults.append('begin with a verb or a noun instead of "What"')
    if is_too_long(kind, text):
        faults.append(f"wrap comments at {COLUMNS_MAX} columns, not {len(text)}")
    return faults


def git(*arguments):
    run = subprocess.run(["git", *arguments], check=True, stdout=subprocess.PIPE, encoding="utf-8", errors="replace")
    return run.stdout


def since(revision):
    """Returns the commit to compare with: the revision, or the merge base with origin/main, or HEAD~1."""
    if revision:
        return git("rev-parse", "--verify", f"{revision}^{{commit}}").strip()
    head = git("rev-parse", "HEAD").strip()
    base = subprocess.run(["git", "merge-base", "HEAD", "origin/main"], capture_output=True, text=True).stdout.strip()
    # A merge base that is HEAD itself would leave out the last commit. The first commit of a repository, or of a shallow
    # clone, has no parent.
    return base if base not in ("", head) else git("rev-list", "--max-count=2", "HEAD").split()[-1]


def first_line(path):
    try:
        with open(path, encoding="utf-8", errors="replace") as file:
            return file.readline()
    except (FileNotFoundError, IsADirectoryError):
        return ""


def added_lines(since):
    """Yields (path, line number, text) of each line that was added since a commit, untracked files included."""
    path, number = None, 0
    in_header = False
    prefixes = ["--src-prefix=a/", "--dst-prefix=b/"]
    diff = git("diff", "--unified=0", "--no-color", "--no-ext-diff", "--find-renames", *prefixes, since)
    for line in diff.split("\n"):
        if line.startswith("diff --git "):
            in_header = True
        elif in_header and line.startswith("+++ "):
            path = line[6:].rstrip("\t") if line.startswith("+++ b/") else None
        elif line.startswith("@@ "):
            in_header = False
            number = int(re.match(r"@@ -\S+ \+(\d+)", line).group(1))
        elif not in_header and line.startswith("+"):
            yield path, number, line[1:]
            number += 1
    for path in filter(None, git("ls-files", "--others", "--exclude-standard", "-z").split("\0")):
        if kind_of(path, first_line(path)):
            with open(path, encoding="utf-8", errors="replace") as file:
                for number, text in enumerate(file, 1):
                    yield path, number, text.rstrip("\n")


def check(since):
    """Prints the faults since a commit and returns their number."""
    kinds, count, lines = {}, 0, 0
    for path, number, text in added_lines(since):
        if path not in kinds:
            kinds[path] = kind_of(path, first_line(path))
        if kinds[path] is None:
            continue
        lines += 1
        for fault in faults_of(kinds[path], text):
            print(f"{path}:{number}: {fault}: {text.strip()[:100]}")
            count += 1
    for commit in git("rev-list", "--reverse", f"{since}..HEAD").split():
        for number, text in enumerate(git("show", "--no-patch", "--format=%B", commit).split("\n"), 1):
            for fault in faults_of("document", text):
                print(f"commit {commit[:9]}, line {number} of its message: {fault}: {text.strip()[:100]}")
                count += 1
    print(f"{lines} added lines since {since[:9]}, {count} fault(s)")
    return count


# Kind, line, and a word of the fault; None where the line is right.
EXAMPLES = [
    ("rust", "/// Wakes whoever waits for it.", "whoever"),
    ("rust", "fn a_reader_gets_whatever_is_there() {", "whatever"),
    ("rust", 'bail!("only that which was sent counts")', "that which"),
    ("document", "Whoever reads this is told.", "whoever"),
    ("rust", "/// What a client is told when its batch is not one.", "what"),
    ("rust", "    //! What the kernel said", "What"),
    ("rust", "    let a = b; // from what it was told", "what"),
    ("rust", 'println!("a list of what was lost");', "what"),
    ("script", "# What is missing is installed.", "what"),
    ("document", "It is short. What it costs is small.", "what"),
    ("rust", "// " + "word " * 24, "wrap"),
    ("script", "# " + "word " * 24, "wrap"),
    ("rust", "/// Returns the records that were sent.", None),
    ("rust", "/// What happens if two shards ask at once?", None),
    ("rust", "// It depends on what the client asked for.", None),
    ("rust", "let sum_of_what = of(what);", None),
    ("rust", "//! What changed: 2 flexible; 3 users by number.", None),
    ("rust", "//! | " + "cell | " * 24, None),
    ("rust", "// https://example.org/" + "x" * 120, None),
    ("rust", "let url = \"http://a.b/\"; call(" + "a, " * 40 + ");", None),
    ("script", "#!/usr/bin/env bash", None),
    ("document", "## What an acknowledgement means", None),
    ("document", "| Path | What it is |", None),
    ("document", "**What is it?** A broker.", None),
    ("document", "Which of what kind of lock is held?", None),
    ("document", "word " * 40, None),
]


def self_test():
    """Prints each example that is judged wrongly and returns their number."""
    wrong = 0
    for kind, text, wanted in EXAMPLES:
        faults = faults_of(kind, text)
        if (wanted is None) != (not faults) or (wanted and not any(wanted in fault for fault in faults)):
            print(f"self-test: expected {wanted!r}, got {faults}: {text[:100]}")
            wrong += 1
    return wrong
