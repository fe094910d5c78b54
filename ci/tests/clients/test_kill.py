"""An idempotent producer sends while the broker is killed with -9 and started again. --rounds sets the kills."""

import functools
import random
import time

import confluent_kafka
import pytest

from harness import kafka, ledger
from harness.options import only_if

KILLS = 5
RECORDS = 100_000
PARTITIONS = 4
TOPIC = "killed"


@pytest.mark.slow
@only_if(lambda options: options.nodes == 1 and not options.bootstrap)
def test_each_record_is_stored_once_and_in_order_across_kills(broker, options, seed):
    client, chance = kafka.Client(broker.bootstrap), random.Random(seed)
    client.create(TOPIC, PARTITIONS)
    logs = [ledger.Ledger(TOPIC, index) for index in range(PARTITIONS)]
    # Small requests, so that several are in flight when the broker is killed.
    producer = confluent_kafka.Producer(
        {
            **client.settings,
            "enable.idempotence": True,
            "linger.ms": 2,
            "batch.num.messages": 50,
            "message.timeout.ms": 120_000,
            "queue.buffering.max.messages": 2000,
        }
    )

    def delivered(log, offset, error, message):
        log.faults.append(f"record {offset}: {error}") if error else log.acknowledge(offset, message.offset())

    # Each kill happens at a number of acknowledgements, so that all kills hit the middle of the run.
    moments = sorted(chance.sample(range(RECORDS // 20, RECORDS - RECORDS // 10), options.rounds or KILLS))
    for index in range(RECORDS):
        log = logs[index % PARTITIONS]
        record = ledger.Record(b"%d" % index, index, index % 100, None, None)
        while True:
            try:
                producer.produce(
                    TOPIC,
                    record.value,
                    record.key,
                    log.index,
                    on_delivery=functools.partial(delivered, log, len(log.records)),
                )
                break
            except BufferError:
                producer.poll(0.1)
        log.records.append(record)
        producer.poll(0)
        acked = sum(log.acknowledged for log in logs)
        if moments and acked >= moments[0]:
            moments.pop(0)
            time.sleep(chance.random() * 0.05)
            broker.kill()
            down_s = chance.random() * 0.5
            time.sleep(down_s)
            print(
                f"killed after {acked} acknowledgements, down {down_s:.2f} s, ready again after {broker.start():.2f} s"
            )

    assert producer.flush(150) == 0
    assert not moments, "the producer ended before the last kills"

    messages = client.messages(TOPIC)
    for log in logs:
        found = [
            ledger.Read(message.offset(), message.key(), message.value(), None, None) for message in messages[log.index]
        ]
        assert not log.faults
        assert len(found) == len(log.records)
        assert not log.check_records(found)
