"""Counts words with Quix Streams. Arguments: bootstrap address, group, state directory, input topic, output topic."""

import sys

import quixstreams

bootstrap, group, state, words, counts = sys.argv[1:]
app = quixstreams.Application(
    bootstrap,
    consumer_group=group,
    state_dir=state,
    auto_offset_reset="earliest",
    commit_interval=0.5,
    # A static member: the next process gets the partitions of a killed one at once.
    consumer_extra_config={"group.instance.id": "only"},
)
words = app.topic(words, key_deserializer="str", value_deserializer="str")
counts = app.topic(counts, key_serializer="str", value_serializer="json")


def count(_, state):
    """Returns how often the word of this record was counted. The state belongs to the record's key."""
    number = state.get("count", 0) + 1
    state.set("count", number)
    return number


app.dataframe(words).apply(count, stateful=True).to_topic(counts)
app.run()
