"""Checks documents against the code: docs/internals/guarantee-tests.md and docs/reference/limits.md."""

import re

# The limits of state machines. Each count in them bounds a table, unless it is in NO_TABLES.
LIMIT_FILES = ("broker/core/src/limits.rs", "broker/groups/src/limits.rs", "broker/transactions/src/limits.rs")
# These bound one request, one record or one slice of work.
NO_TABLES = {
    "CONFIG_ENTRY_COUNT_MAX",
    "ENTRY_RECORD_COUNT_MAX",
    "FINAL_OFFSET_COUNT_MAX",
    "MOVE_COUNT_MAX",
    "PROTOCOL_COUNT_MAX",
    "RETURN_COUNT_MAX",
    "TIER_CHANGE_COUNT_MAX",
}
TEST_LINK = r"\[(\w+)\]\(\.\./\.\./(\S+?)\)"


def guarantee_faults(root):
    """Yields the promises without a row in the map, and the rows whose promise or test does not exist."""
    promises = paragraphs(
        (root / "docs/reference/guarantees.md").read_text().partition("## Known faults")[0].partition("\n## ")[2]
    )
    rows = re.findall(r'(?m)^\| (".*") \|(.*)\|$', (root / "docs/internals/guarantee-tests.md").read_text())
    quotes = [quote for quoted, _ in rows for quote in re.findall(r'"(.*?)"', quoted)]
    for promise in promises:
        if not any(quote in promise for quote in quotes):
            yield f"docs/internals/guarantee-tests.md names no test for this guarantee: {promise[:80]}"
    for quote in quotes:
        if not any(quote in promise for promise in promises):
            yield f'docs/internals/guarantee-tests.md quotes "{quote}", which docs/reference/guarantees.md does not say'
    for quoted, cell in rows:
        if not re.search(TEST_LINK, cell) and cell.strip() != "no promise":
            yield f"docs/internals/guarantee-tests.md names no test for {quoted}"
    for name, path in re.findall(TEST_LINK, (root / "docs/internals/guarantee-tests.md").read_text()):
        if not has_test(root / path, name):
            yield f"docs/internals/guarantee-tests.md names the test {name}, which {path} does not have"


def paragraphs(text):
    """Returns each paragraph, list item and table row behind the first line, without links and line breaks."""
    text = re.sub(r"(?m)\A.*|^#.*|^\|.*\n\|---.*", "", text)
    text = re.sub(r"\[([^]]*)\]\([^)]*\)", r"\1", text)
    return [" ".join(part.split()) for part in re.split(r"\n\n|\n(?=- |\|)", text) if part.strip()]


def has_test(file, name):
    """Returns whether a file has a test of Rust, a test of pytest, or a scenario of the simulator with this name."""
    pattern = (
        rf"(?m)#\[(tokio::)?test.*\s+(#\[ignore.*\s+)?(async )?fn {name}\(|^def (?=test_){name}\(|^ +{name}: \w+ =>"
    )
    return file.exists() and bool(re.search(pattern, file.read_text()))


def limit_faults(root):
    """Yields the numbers in docs/reference/limits.md that differ from their constants, and the limits that the page
    lacks.
    """
    sources = [
        *root.glob("broker/*/src/**/*.rs"),
        *root.glob("storage/src/**/*.rs"),
        root / "protocol/src/kafka/limits.rs",
        root / "protocol/src/share.rs",
    ]
    constants = {
        (name, int(value))
        for source in sources
        for name, value in re.findall(r"const (\w+): \w+ = (\d[\d_]*);", source.read_text())
    }
    page = (root / "docs/reference/limits.md").read_text()
    for number, name in re.findall(r"(\d[\d,]*) \(`([A-Z_]+)`\)", page):
        if (name, int(number.replace(",", ""))) not in constants:
            yield f"docs/reference/limits.md says that {name} is {number}, and the code does not"
    for path in LIMIT_FILES:
        for name in re.findall(r"const (\w+_COUNT_MAX):", (root / path).read_text()):
            if name not in NO_TABLES and f"`{name}`" not in page:
                yield f"docs/reference/limits.md lacks {name} of {path}; if it bounds no table, add it to NO_TABLES"
