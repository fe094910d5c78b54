"""Kafka's own `kafka-consumer-groups`, run as its script runs it, with its output as rows. Also Kafka's reader for the
records that a coordinator writes.
"""

import re

OFFSETS_TOPIC, OFFSETS_PARTITIONS = "__consumer_offsets", 50
CONSUMER, FORMATTER = (
    "org.apache.kafka.tools.consumer.ConsoleConsumer",
    "org.apache.kafka.tools.consumer.OffsetsMessageFormatter",
)
COMMAND = "org.apache.kafka.tools.consumer.group.ConsumerGroupCommand"


class GroupCommand:
    """The `kafka-consumer-groups` tool. `tools` runs the classes of Kafka's scripts."""

    def __init__(self, tools):
        self.tools = tools

    def printed(self, *words):
        # After a failure the tool prints a line that begins with `Error:`, but exits with 0.
        return self.tools.tool(COMMAND, "--bootstrap-server", "BOOTSTRAP", *words)

    def rows(self, *words):
        """Returns a dictionary for each row of the table, with the headings as keys."""
        lines = [line.split() for line in self.printed(*words).splitlines() if line.strip()]
        heading = next((at for at, line in enumerate(lines) if line[0] in ("GROUP", "TOPIC")), len(lines))
        return [dict(zip(lines[heading], line)) for line in lines[heading + 1 :]]

    def offsets(self, group, column="CURRENT-OFFSET"):
        """Returns place -> value of a column of --describe."""
        return {f"{row['TOPIC']}/{row['PARTITION']}": row[column] for row in self.rows("--describe", "--group", group)}

    def stored(self, group):
        """Returns place -> offset of the last commit in the log of the group's coordinator, as Kafka's own formatter
        reads it.
        """
        partition = partition_of(group)
        count = self.tools.do_offset(OFFSETS_TOPIC, partition, "latest")
        printed = self.tools.tool(
            CONSUMER,
            "--bootstrap-server",
            "BOOTSTRAP",
            "--topic",
            OFFSETS_TOPIC,
            "--partition",
            partition,
            "--offset",
            "earliest",
            "--max-messages",
            count,
            "--timeout-ms",
            20000,
            "--formatter",
            FORMATTER,
        )
        found = re.findall(
            r'"group":"([^"]*)","topic":"([^"]*)","partition":(\d+)\}\},"value":\{"version":\d+,"data":\{"offset":(\d+)',
            printed,
        )
        return {f"{topic}/{number}": int(offset) for name, topic, number, offset in found if name == group}

    def reset(self, group, *words):
        """Resets offsets. Returns place -> new offset. Without --execute the tool only prints the new offsets."""
        return {
            f"{row['TOPIC']}/{row['PARTITION']}": int(row["NEW-OFFSET"])
            for row in self.rows("--reset-offsets", "--group", group, *words)
        }


def partition_of(group):
    """Returns the partition of `__consumer_offsets` that a group belongs to. It follows from Java's hash of the group
    id.
    """
    code = 0
    for letter in group:
        code = (31 * code + ord(letter)) & 0xFFFFFFFF
    return (code & 0x7FFFFFFF) % OFFSETS_PARTITIONS
