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

- *transactions*: the client commits, aborts, sends offsets, and is fenced by its successor. `kafka-transactions` runs
  `list`, `describe`, `describe-producers`, `find-hanging` and `abort` in the column *transactions tool* above.
- For the other two columns, all clients commit and abort in one partition at the same time, with each codec. Each client
  must read the committed records with `read_committed`, and all records with `read_uncommitted`. kafka-go shows aborted
  records and markers at both levels, with Apache Kafka as well. kafkajs shows aborted records of overlapping transactions
  with Apache Kafka, but not with ouzel.
- franz-go and sarama run only these checks. `ouzel` is the Rust client, with `ouzel produce` and `ouzel consume`.
"""


def feature_table(versions):
    headings = ["client", "version", "no codec", *CODECS[1:], "reads the others", *FEATURES]
    rows = [[library, versions[library], *["yes"] * len(CODECS), "yes", *(cell(library, feature) for feature in FEATURES)]
            for library in LIBRARIES]
    return results.table([headings, *rows])


def transaction_table(versions):
    headings = ["client", "version", "transactions", "its transactions are read", "reads the others' transactions"]
    rows = [[library, versions[library], cell(library, "transactions"), "yes" if expected.has(library, "transactions") else "–",
             "shows all records and markers" if library == SHOWS_ALL else "yes"] for library in LIBRARIES + TRANSACTIONS_ONLY]
    return results.table([headings, *rows, [Native.name, "", "yes", "yes", "yes"]])


def cell(library, feature):
    if not expected.has(library, feature):
        return "–"
    numbers = list(expected.differences(library, feature))
    return f"yes {numbers}" if numbers else "yes"


def differences():
    """Returns the numbered list of differences from Kafka, with their reasons."""
    return "\n".join(f"{number}. *{one['feature']}*, {one['step']}: {one['why']}" for number, one in enumerate(expected.DIFFERENCES, 1))


# This section of the document is written by hand.
BY_HAND = "## Tools of Kafka's ecosystem"


def write(versions):
    """Writes the document. Call it only after all tests of the suite have passed."""
    with open(DOCUMENT) as document:
        _, heading, rest = document.read().partition(BY_HAND)
    with open(DOCUMENT, "w") as document:
        document.write(f"""# Kafka clients

Kafka's clients need no change, unless they use very old [protocol versions](#oldest-protocol-versions).

A run of the tests writes these tables. Every client runs unmodified, against one ouzel with an empty data
directory. `yes`: each outcome was the one that the same client has with Apache Kafka {install.KAFKA}; with numbers: except for
these differences, which are listed below and checked too. `–`: the client lacks the feature.

- *no codec*: 100,000 records in 4 partitions; *gzip* to *zstd*: 2,000 records each. All of them read back by every other
  client; keys, values, headers, timestamps, offsets and the partition of each key equal those of the generator. kcat and
  Kafka's console producer send lines with keys, the others also nulls, empty and large values, and repeated headers.
- *reads the others*: the records of every other client. The console consumer reads only lines.
- The other columns are lists of steps, such as creating a topic twice or seeking by time.

{feature_table(versions)}

{TRANSACTIONS}
{transaction_table(versions)}

## Different outcomes

{differences()}

Consumers are given their partitions here; groups have tests of their own.

{heading}{rest}""")
