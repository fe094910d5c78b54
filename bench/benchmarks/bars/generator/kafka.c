// Kafka's protocol, with librdkafka. Records are handed over in batches and are not copied by this file.
#include <librdkafka/rdkafka.h>

#include "load.h"

#define WITHIN_MS 30000

struct client {
    rd_kafka_topic_t *topic;
    rd_kafka_queue_t *queue;
};
static struct client producer;
static __thread struct client reader;

static void set(rd_kafka_conf_t *conf, const char *name, const char *value) {
    char error[256];
    if (rd_kafka_conf_set(conf, name, value, error, sizeof error)) errx(1, "%s", error);
}

// Returns a client that is connected to the leader of each partition.
static struct client open_client(rd_kafka_type_t type, rd_kafka_conf_t *conf) {
    char text[256];
    snprintf(text, sizeof text, "127.0.0.1:%s", load.port);
    set(conf, "bootstrap.servers", text);
    set(conf, "socket.nagle.disable", "true");
    rd_kafka_t *kafka = rd_kafka_new(type, conf, text, sizeof text);
    if (!kafka) errx(1, "%s", text);
    rd_kafka_topic_t *topic = rd_kafka_topic_new(kafka, load.topic, NULL);
    const struct rd_kafka_metadata *metadata;
    rd_kafka_resp_err_t error = rd_kafka_metadata(kafka, 0, topic, &metadata, WITHIN_MS);
    int64_t low, high;
    for (int partition = 0; !error && partition < load.partitions; partition++)
        error = rd_kafka_query_watermark_offsets(kafka, load.topic, partition, &low, &high, WITHIN_MS);
    if (error) errx(1, "topic %s: %s", load.topic, rd_kafka_err2str(error));
    return (struct client){topic, type == RD_KAFKA_PRODUCER ? rd_kafka_queue_get_main(kafka) : rd_kafka_queue_new(kafka)};
}

// Whether the producer acts like an application that has keys and leaves the batching to librdkafka's defaults.
static int is_keyed(void) { return load.rate && load.partitions > 1; }

void open_producer(void) {
    rd_kafka_conf_t *conf = rd_kafka_conf_new();
    char records[16];
    snprintf(records, sizeof records, "%d", load.batch_records);
    set(conf, "acks", "all");
    set(conf, "retries", "0");
    // Larger values are copied only into the socket.
    set(conf, "message.copy.max.bytes", "4096");
    if (!is_keyed()) {
        // The limit of Kafka's Java client.
        set(conf, "max.in.flight", "5");
        if (load.rate) set(conf, "linger.ms", "0");
        else set(conf, "batch.num.messages", records);
    }
    rd_kafka_conf_set_events(conf, RD_KAFKA_EVENT_DR);
    producer = open_client(RD_KAFKA_PRODUCER, conf);
}

void send_batch(long number) {
    int count = load.batch_records;
    rd_kafka_message_t records[count];
    for (int at = 0; at < count; at++)
        records[at] = (rd_kafka_message_t){
            .payload = load.values + at * load.record_bytes, .len = load.record_bytes, ._private = (void *)number};
    int partition = (is_keyed() ? random() : number) % load.partitions;
    if (rd_kafka_produce_batch(producer.topic, partition, 0, records, count) != count)
        errx(1, "cannot send: %s", rd_kafka_err2str(records[count - 1].err));
}

long receive_acks(void) {
    rd_kafka_event_t *event = rd_kafka_queue_poll(producer.queue, WITHIN_MS);
    if (!event) errx(1, "no acknowledgement within %d ms", WITHIN_MS);
    if (rd_kafka_event_error(event)) errx(1, "not acknowledged: %s", rd_kafka_event_error_string(event));
    long count = rd_kafka_event_message_count(event);
    for (const rd_kafka_message_t *record; load.rate && (record = rd_kafka_event_message_next(event));)
        note_ack((long)record->_private);
    rd_kafka_event_destroy(event);
    return count;
}

void open_reader(int number) {
    rd_kafka_conf_t *conf = rd_kafka_conf_new();
    // A full queue would stop the fetches for a second.
    set(conf, "queued.min.messages", "10000000");
    set(conf, "queued.max.messages.kbytes", "2097151");
    reader = open_client(RD_KAFKA_CONSUMER, conf);
}

static void count_value(rd_kafka_message_t *record, void *bytes) {
    if (record->err) errx(1, "cannot read: %s", rd_kafka_message_errstr(record));
    *(long *)bytes += record->len;
}

long receive_values(void) {
    // Nothing is fetched before the clock runs.
    static __thread int partitions_started;
    for (; partitions_started < load.partitions; partitions_started++)
        if (rd_kafka_consume_start_queue(reader.topic, partitions_started, 0, reader.queue)) errx(1, "cannot start to read");
    long bytes = 0;
    if (rd_kafka_consume_callback_queue(reader.queue, WITHIN_MS, count_value, &bytes) <= 0)
        errx(1, "no record within %d ms", WITHIN_MS);
    return bytes;
}
