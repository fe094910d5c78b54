// The transactor of Kafka's Java client, which uses protocol 2. transactors.py defines the modes.
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.ProducerFencedException;
import org.apache.kafka.common.errors.TimeoutException;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

public class JavaTransactor {
    static final int REQUEST_TIMEOUT_MS = 3000, COPY_TIMEOUT_MS = 10_000, COPY_TURN_MS = 500, COPY_ABORTS_EVERY = 5;
    static final int LAG_MS = 3000, VALUES_POLLS_MAX = 30;
    static final Map<String, Object> common = new HashMap<>();
    static final List<Future<?>> sent = new ArrayList<>();
    static KafkaProducer<String, String> producer;

    public static void main(String[] arguments) {
        common.put("bootstrap.servers", arguments[0]);
        if (!arguments[1].equals("check")) common.putAll(Map.of("request.timeout.ms", REQUEST_TIMEOUT_MS, "enable.metrics.push", false));
        System.getenv().getOrDefault("CI_JAVA_PROPERTIES", "").lines()
            .forEach(line -> common.put(line.split("=", 2)[0], line.split("=", 2)[1]));
        try {
            switch (arguments[1]) {
                case "read" -> read(consumer(Map.of()), List.of(arguments).subList(2, arguments.length), 0);
                case "lag" -> read(consumerWithDefaults(), List.of(arguments).subList(2, arguments.length), LAG_MS);
                case "copy" -> copy(arguments[2], arguments[3], arguments[4], arguments[5]);
                default -> new BufferedReader(new InputStreamReader(System.in)).lines()
                    .forEach(line -> System.out.println(respond(line.split(" "))));
            }
        } catch (Exception error) {
            System.out.println(response("error", error));
            System.exit(1);
        }
    }

    static String respond(String[] words) {
        try {
            switch (words[0]) {
                case "init" -> init(words[1], Integer.parseInt(words[2]), words.length > 3 ? words[3] : "none");
                case "begin" -> {
                    sent.clear();
                    producer.beginTransaction();
                }
                case "send" -> sent.add(producer.send(new ProducerRecord<>(words[1], Integer.valueOf(words[2]), words[3], words[4])));
                case "flush" -> {
                    producer.flush();
                    for (var record : sent) record.get();
                }
                case "offset" -> sendOffset(words[1], words[2], Long.parseLong(words[3]));
                case "commit" -> {
                    return commit();
                }
                case "abort" -> producer.abortTransaction();
                case "close" -> producer.close(Duration.ofSeconds(1));
                case "values" -> {
                    return values(words[1], words[2], words[3]);
                }
                default -> throw new IllegalArgumentException(words[0]);
            }
            return "ok";
        } catch (RuntimeException | ExecutionException | InterruptedException error) {
            return response("error", error);
        }
    }

    static void init(String id, int timeoutMs, String codec) {
        if (producer != null) producer.close(Duration.ZERO);
        var settings = new HashMap<>(common);
        settings.putAll(Map.of("transactional.id", id, "transaction.timeout.ms", timeoutMs, "delivery.timeout.ms", timeoutMs,
            "compression.type", codec));
        producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
        producer.initTransactions();
    }

    static void sendOffset(String group, String topic, long offset) {
        try (var consumer = consumer(Map.of("group.id", group))) {
            producer.sendOffsetsToTransaction(Map.of(new TopicPartition(topic, 0), new OffsetAndMetadata(offset)), consumer.groupMetadata());
        }
    }

    static String commit() {
        try {
            producer.commitTransaction();
            return "ok";
        } catch (TimeoutException error) {
            return response("unknown", error);
        } catch (KafkaException error) {
            // After a fatal error, the abort throws as well.
            producer.abortTransaction();
            return response("aborted", error);
        }
    }

    static String response(String word, Throwable error) {
        while (error.getCause() != null) error = error.getCause();
        return error instanceof ProducerFencedException ? "fenced" : word + " " + error.toString().replace('\n', ' ');
    }

    static KafkaConsumer<String, String> consumer(Map<String, Object> more) {
        var settings = new HashMap<>(common);
        settings.putAll(Map.of("isolation.level", "read_committed", "auto.offset.reset", "earliest", "enable.auto.commit", false));
        settings.putAll(more);
        return new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
    }

    static KafkaConsumer<String, String> consumerWithDefaults() {
        var settings = new HashMap<>(common);
        settings.remove("request.timeout.ms");
        return new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
    }

    static String values(String topic, String isolation, String last) {
        var found = new StringBuilder();
        try (var consumer = consumer(Map.of("isolation.level", isolation, "fetch.max.wait.ms", 100))) {
            consumer.assign(List.of(new TopicPartition(topic, 0)));
            for (int poll = 0; poll < VALUES_POLLS_MAX; poll++)
                for (var record : consumer.poll(Duration.ofSeconds(1))) {
                    found.append(" " + record.offset() + "=" + record.value());
                    if (record.value().equals(last)) return "ok" + found;
                }
        }
        return "error the last value does not follow" + found;
    }

    static void read(KafkaConsumer<String, String> consumer, List<String> topics, int pauseMs) throws InterruptedException {
        consumer.assign(topics.stream().flatMap(topic -> consumer.partitionsFor(topic).stream())
            .map(found -> new TopicPartition(found.topic(), found.partition())).toList());
        consumer.seekToBeginning(consumer.assignment());
        for (; ; Thread.sleep(pauseMs))
            for (var record : consumer.poll(Duration.ofSeconds(1)))
                System.out.println(record.topic() + " " + record.partition() + " " + record.offset() + " " + record.value());
    }

    static void copy(String id, String group, String from, String to) throws InterruptedException {
        init(id, COPY_TIMEOUT_MS, "none");
        var consumer = consumer(Map.of("group.id", group, "group.instance.id", id));
        consumer.subscribe(List.of(from));
        for (int count = 0; ; Thread.sleep(COPY_TURN_MS)) {
            var records = consumer.poll(Duration.ofSeconds(1));
            if (records.isEmpty()) continue;
            producer.beginTransaction();
            for (var record : records) producer.send(new ProducerRecord<>(to, record.partition(), record.key(), record.value()));
            producer.sendOffsetsToTransaction(records.nextOffsets(), consumer.groupMetadata());
            if (++count % COPY_ABORTS_EVERY != 0) {
                producer.commitTransaction();
                System.out.println("committed " + records.count());
                continue;
            }
            producer.flush();
            producer.abortTransaction();
            System.out.println("aborted on purpose");
            // The loop relies on the group's offsets, so that an aborted offset which took effect loses records.
            consumer.committed(consumer.assignment())
                .forEach((partition, committed) -> consumer.seek(partition, committed == null ? 0 : committed.offset()));
        }
    }
}
