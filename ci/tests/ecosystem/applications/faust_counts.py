"""Counts words with Faust. Arguments: bootstrap address, group, state directory, input topic, output topic, number of
their partitions.
"""

import sys

import faust

bootstrap, group, state, words, counts, partitions = sys.argv[1:]
app = faust.App(
    group,
    broker=f"kafka://{bootstrap}",
    store="rocksdb://",
    datadir=state,
    topic_partitions=int(partitions),
    web_enabled=False,
    broker_commit_interval=0.5,
    # A static member: the next process gets the partitions of a killed one at once.
    consumer_group_instance_id="only",
)
words = app.topic(words, key_type=str, value_type=str, value_serializer="raw")
counts = app.topic(counts, key_type=str, value_type=int, value_serializer="json")
table = app.Table("table", default=int)


@app.agent(words)
async def count(stream):
    async for word in stream:
        table[word] += 1
        await counts.send(key=word, value=table[word])


faust.Worker(app, loglevel="INFO").execute_from_commandline()
