"""The table of docs/reference/clients.md, with a row for each client and a column for each feature."""

import os

from harness import command, install, results

from . import expected
from .features import FEATURES
from .libraries import CODECS, LIBRARIES, TRANSACTIONS_ONLY
from .native_transactions import Native
from .transactions import SHOWS_ALL

DOCUMENT = os.path.join(command.ROOT, "docs", "reference/clients.md")
TRANSACTIONS = """## Transactions

- In *transactions*, the client commits, aborts, sends offsets, and is fenced by a newer producer. The *transactions tool*
  column above covers `kafka-transactions` with `list`, `describe`, `describe-producers`, `find-hanging` and `abort`.
- For the other two columns, all clients commit and abort concurrently in one partition, using every codec. Each client
  must then see only the committed records with `read_committed`, and all records with `read_uncommitted`. kafka-go
  returns aborted records and markers at both isolation levels, as it does with Apache Kafka. kafkajs returns aborted
  records from overlapping transactions with Apache Kafka, but not with ouzel.
- franz-go and sarama run only these checks. `ouzel` is the Rust client, with `ouzel produce` and `ouzel consume`.
"""


def feature_table(versions):
    headings = ["client", "version", "no codec", *CODECS[1:], "reads the others", *FEATURES]
    rows = [
        [library, versions[library], *["yes"] * len(CODECS), "yes", *(cell(library, feature) for feature in FEATURES)]
        for library in LIBRARIES
    ]
    return results.table([headings, *rows])


def transaction_table(versions):
    headings = ["client", "version", "transactions", "its transactions are read", "reads the others' transactions"]
    rows = [
        [
            library,
            versions[library],
            cell(library, "transactions"),
            "yes" if expected.has(library, "transactions") else "–",
            "shows all records and markers" if library == SHOWS_ALL else "yes",
        ]
        for library in LIBRARIES + TRANSACTIONS_ONLY
    ]
    return results.table([headings, *rows, [Native.name, "", "yes", "yes", "yes"]])


def cell(library, feature):
    if not expected.has(library, feature):
        return "–"
    numbers = list(expected.differences(library, feature))
    return f"yes {numbers}" if numbers else "yes"


def differences():
    """Returns the numbered list of differences from Kafka, with their reasons."""
    return "\n".join(
        f"{number}. *{one['feature']}*, {one['step']}: {one['why']}"
        for number, one in enumerate(expected.DIFFERENCES, 1)
    )


# This section of the document is written by hand.
BY_HAND = "## Tools of Kafka's ecosystem"


def write(versions):
    """Writes the document. Call it only after all tests of the suite have passed."""
    with open(DOCUMENT) as document:
        _, heading, rest = document.read().partition(BY_HAND)
    with open(DOCUMENT, "w") as document:
        document.write(f"""# Kafka clients

Kafka clients work with ouzel unmodified, unless they use very old [protocol versions](#oldest-protocol-versions).

The test suite generates these tables by running each client against a fresh single-node broker. `yes` means that the
client behaved exactly as it does with Apache Kafka {install.KAFKA}. Numbers in brackets refer to the
[known differences](#different-outcomes), which are also tested, and `–` means that the client does not have the feature.

- In *no codec*, the client produces 100,000 uncompressed records to 4 partitions, and in *gzip* through *zstd*, 2,000
  records per codec. Every other client reads them back, and the test checks the keys, values, headers, timestamps,
  offsets and partitioning. The records include nulls, empty and large values, and repeated headers, except with kcat
  and Kafka's console producer, which send keyed lines of text.
- In *reads the others*, the client consumes what every other client produced. The console consumer reads only the lines.
- Each remaining column is a scenario with several steps, such as creating a topic twice or seeking by time.

{feature_table(versions)}

{TRANSACTIONS}
{transaction_table(versions)}

## Different outcomes

{differences()}

These tests assign partitions manually. Consumer groups are tested separately.

{heading}{rest}""")
