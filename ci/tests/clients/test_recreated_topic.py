"""librdkafka clients that keep running while their topic is deleted and created again."""

import confluent_kafka
import confluent_kafka.admin

from harness import results, wire


def create(broker, topic, values):
    with wire.Client(broker.bootstrap) as client:
        client.create_topics([topic])
    producer = confluent_kafka.Producer({"bootstrap.servers": broker.bootstrap, "enable.idempotence": True})
    for value in values:
        producer.produce(topic, value)
    assert producer.flush(results.WITHIN_S) == 0


def recreate(broker, topic, values):
    with wire.Client(broker.bootstrap) as client:
        client.delete_topics([topic])
    create(broker, topic, values)


def test_an_admin_client_finds_the_end_of_the_new_topic(broker):
    create(broker, "listed", [b"old"])
    admin = confluent_kafka.admin.AdminClient({"bootstrap.servers": broker.bootstrap})

    def end():
        wanted = {confluent_kafka.TopicPartition("listed", 0): confluent_kafka.admin.OffsetSpec.latest()}
        [listed] = admin.list_offsets(wanted).values()
        return listed.exception() or listed.result().offset

    assert end() == 1
    recreate(broker, "listed", [b"new"] * 3)
    assert results.until(3, end) == 3


def test_a_consumer_skips_no_record_of_the_new_topic(broker):
    create(broker, "read", [b"old"] * 2)
    consumer = confluent_kafka.Consumer(
        {"bootstrap.servers": broker.bootstrap, "group.id": "g", "enable.auto.commit": False}
    )
    partitions = [confluent_kafka.TopicPartition("read", 0, 0)]

    def offsets(count):
        return [record.error() or record.offset() for record in consumer.consume(count, results.WITHIN_S)]

    try:
        consumer.assign(partitions)
        assert offsets(2) == [0, 1]
        consumer.pause(partitions)
        recreate(broker, "read", [b"new"] * 5)
        consumer.resume(partitions)
        assert offsets(5) == [0, 1, 2, 3, 4]
    finally:
        consumer.close()
