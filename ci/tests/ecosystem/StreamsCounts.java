// A Kafka Streams application with two state stores. Arguments: bootstrap address, application id, state directory,
// input topic, and optionally an output topic. With it, the guarantee is `exactly_once_v2`, and each new count of
// `by-value` is written there.
// Store `by-value` counts the records of each value, after a repartition topic. Store `by-minute` counts the records of
// each key and minute.
// On each line of stdin, prints the lines `state NAME`, `restored STORE RECORDS` and `count STORE KEY [MINUTE] COUNT`,
// then `end`.

import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.time.Duration;
import java.time.Instant;
import java.util.Map;
import java.util.Properties;
import java.util.concurrent.ConcurrentHashMap;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.common.utils.Bytes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StoreQueryParameters;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.StreamsConfig;
import org.apache.kafka.streams.errors.InvalidStateStoreException;
import org.apache.kafka.streams.kstream.Grouped;
import org.apache.kafka.streams.kstream.KStream;
import org.apache.kafka.streams.kstream.Materialized;
import org.apache.kafka.streams.kstream.TimeWindows;
import org.apache.kafka.streams.processor.StateRestoreListener;
import org.apache.kafka.streams.state.KeyValueStore;
import org.apache.kafka.streams.state.QueryableStoreTypes;
import org.apache.kafka.streams.state.WindowStore;

public class StreamsCounts {
    static final Duration MINUTE = Duration.ofMinutes(1);

    public static void main(String[] arguments) throws Exception {
        boolean isExact = arguments.length > 4;
        Properties settings = new Properties();
        settings.put(StreamsConfig.BOOTSTRAP_SERVERS_CONFIG, arguments[0]);
        settings.put(StreamsConfig.APPLICATION_ID_CONFIG, arguments[1]);
        settings.put(StreamsConfig.STATE_DIR_CONFIG, arguments[2]);
        settings.put(StreamsConfig.PROCESSING_GUARANTEE_CONFIG, isExact ? StreamsConfig.EXACTLY_ONCE_V2 : StreamsConfig.AT_LEAST_ONCE);
        settings.put(StreamsConfig.DEFAULT_KEY_SERDE_CLASS_CONFIG, Serdes.StringSerde.class);
        settings.put(StreamsConfig.DEFAULT_VALUE_SERDE_CLASS_CONFIG, Serdes.StringSerde.class);
        settings.put(StreamsConfig.COMMIT_INTERVAL_MS_CONFIG, 200);
        settings.put(StreamsConfig.REPARTITION_PURGE_INTERVAL_MS_CONFIG, 200);
        // Each update of a store becomes a record of its changelog.
        settings.put(StreamsConfig.STATESTORE_CACHE_MAX_BYTES_CONFIG, 0);
        // A small changelog is compacted as well.
        settings.put(StreamsConfig.topicPrefix("segment.bytes"), 1 << 20);
        settings.put(StreamsConfig.topicPrefix("min.cleanable.dirty.ratio"), "0.1");
        // A killed instance leaves its group soon.
        settings.put(StreamsConfig.consumerPrefix("session.timeout.ms"), 6000);
        settings.put(StreamsConfig.consumerPrefix("heartbeat.interval.ms"), 1000);

        StreamsBuilder builder = new StreamsBuilder();
        KStream<String, String> records = builder.stream(arguments[3]);
        var byValue = records.groupBy((key, value) -> value, Grouped.as("by-value"))
            .count(Materialized.<String, Long, KeyValueStore<Bytes, byte[]>>as("by-value"));
        if (isExact) byValue.toStream().mapValues(count -> count.toString()).to(arguments[4]);
        records.groupByKey()
            .windowedBy(TimeWindows.ofSizeAndGrace(MINUTE, Duration.ofHours(1)))
            .count(Materialized.<String, Long, WindowStore<Bytes, byte[]>>as("by-minute"));

        Map<String, Long> restored = new ConcurrentHashMap<>();
        KafkaStreams streams = new KafkaStreams(builder.build(), settings);
        streams.setGlobalStateRestoreListener(new StateRestoreListener() {
            public void onRestoreStart(TopicPartition partition, String store, long first, long end) {}

            public void onBatchRestored(TopicPartition partition, String store, long end, long count) {}

            public void onRestoreEnd(TopicPartition partition, String store, long count) {
                restored.merge(store, count, Long::sum);
            }
        });
        streams.start();

        BufferedReader asked = new BufferedReader(new InputStreamReader(System.in));
        while (asked.readLine() != null) {
            System.out.println("state " + streams.state());
            try {
                if (streams.state() == KafkaStreams.State.RUNNING) print(streams, restored);
            } catch (InvalidStateStoreException e) {
                System.out.println("state REBALANCING");
            }
            System.out.println("end");
        }
        streams.close(Duration.ofSeconds(30));
    }

    static void print(KafkaStreams streams, Map<String, Long> restored) {
        restored.forEach((store, count) -> System.out.println("restored " + store + " " + count));
        try (var counts = streams.store(StoreQueryParameters.fromNameAndType("by-value", QueryableStoreTypes.<String, Long>keyValueStore())).all()) {
            counts.forEachRemaining(count -> System.out.println("count by-value " + count.key + " " + count.value));
        }
        var windows = streams.store(StoreQueryParameters.fromNameAndType("by-minute", QueryableStoreTypes.<String, Long>windowStore()));
        try (var counts = windows.fetchAll(Instant.EPOCH, Instant.now().plus(MINUTE))) {
            counts.forEachRemaining(count ->
                System.out.println("count by-minute " + count.key.key() + " " + count.key.window().start() + " " + count.value));
        }
    }
}
