"""The table of docs/clients.md, with a row for each client and a column for each feature."""
import json
import os

from harness import command, hosts, install, results
from suites.clients import features, transactions

DOCUMENT = os.path.join(command.ROOT, "docs", "clients.md")
CODECS = ["none", "gzip", "snappy", "lz4", "zstd"]
TRANSACTIONS = """## Transactions

- *transactions*: the client commits, aborts, sends offsets, and is fenced by its successor. `kafka-transactions` runs
  `list`, `describe`, `describe-producers`, `find-hanging` and `abort` in the column *transactions tool* above.
- For the other two columns, all clients commit and abort in one partition at the same time, with each codec. Each client
  must read the committed records with `read_committed`, and all records with `read_uncommitted`. kafka-go shows aborted
  records and markers at both levels, with Apache Kafka as well. kafkajs shows aborted records of overlapping transactions
  with Apache Kafka, but not with ouzel.
- franz-go and sarama run only these checks. `ouzel` is the Rust client, with `ouzel produce` and `ouzel consume`.
"""


def shown(cells):
    """Returns the table of all features, and the table of transactions."""
    # The checks of the whole run have a row of their own, without a version.
    clients = [client for client, column in cells if column == "version" and client not in hosts.transactional_kinds(None)]
    columns = ["version", *CODECS, "reads", *features.FEATURES]
    titles = {"none": "no codec", "reads": "reads the others"}
    rows = [["client", *(titles.get(column, column) for column in columns)]]
    for client in clients:
        rows.append([client, *(cells.get((client, column), "") for column in columns)])
    return results.table(rows) + shown_transactions(cells)


def shown_transactions(cells):
    columns = ["version", "transactions", transactions.WRITTEN, transactions.READS]
    rows = [[client, *(cells.get((client, name), "") for name in columns)] for client, column in cells if column == transactions.READS]
    return f"\n\n{TRANSACTIONS}\n{results.table([['client', *columns], *rows])}" if rows else ""


def differences(path):
    """Returns the numbered list of differences from Kafka, with their reasons."""
    with open(path) as file:
        found = json.load(file)
    return "\n".join(f"{number}. *{one['feature']}*, {one['step']}: {one['why']}" for number, one in enumerate(found, 1))


# This section of the document is written by hand.
BY_HAND = "## Tools of Kafka's ecosystem"


def write(text, differs):
    with open(DOCUMENT) as document:
        _, heading, rest = document.read().partition(BY_HAND)
    with open(DOCUMENT, "w") as document:
        document.write(f"""# Kafka clients

Written by `ci/clients --all`; not edited by hand. Every client runs unmodified, against one ouzel with an empty data
directory. `yes`: each outcome was the one that the same client has with Apache Kafka {install.KAFKA}; with numbers: except for
these differences, which are listed below and checked too. `–`: the client lacks the feature. `fails`: it differs.

- *no codec*: 100,000 records in 4 partitions; *gzip* to *zstd*: 2,000 records each. All of them read back by every other
  client; keys, values, headers, timestamps, offsets and the partition of each key equal those of the generator. kcat and
  Kafka's console producer send lines with keys, the others also nulls, empty and large values, and repeated headers.
- *reads the others*: the records of every other client. The console consumer reads only lines.
- The other columns are lists of steps, in `ci/suites/clients/features.py`, whose outcomes are in `ci/suites/clients/expected.json`.

{text}

## Differences from Kafka

{differences(differs)}

Consumers are given their partitions here; groups have scenarios of their own, `ci/groups`.

{heading}{rest}""")
