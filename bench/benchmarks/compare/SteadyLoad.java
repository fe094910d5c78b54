import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.concurrent.Callable;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.locks.LockSupport;

import com.fasterxml.jackson.databind.ObjectMapper;
import org.HdrHistogram.Histogram;
import org.HdrHistogram.Recorder;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.DescribeClusterOptions;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.admin.OffsetSpec;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * A producer and a consumer group with default settings, at a fixed rate. Latencies start at the intended time of a
 * send, so a stall is charged for each record that it delays.
 *
 * All lines are JSON. The first line of the input is a Setup, and gets an empty object when the group is stable. Each
 * further line is a Turn. Its output is a line for each window, and then one with the ledger and the totals.
 */
public class SteadyLoad {
    public record Setup(Map<String, Object> client, Map<String, String> topic, int nodes, int partitions, int consumers, int recordBytes,
                        boolean hasKeys) {}

    public record Turn(int rate, int windows, int windowMs, boolean isMeasured) {}

    static final String TOPIC = "steady";
    static final long MS = 1_000_000;
    /** The time after the end of a turn at which the producer gives up on unsent records. */
    static final long GRACE_MS = 2_000;
    static final int WAIT_MS_MAX = 180_000;
    /** A record has its number and its intended time, and then random bytes that depend on both. */
    static final int HEADER_BYTES = 12;
    static final int NOISE_STARTS = 65_521;
    static final ObjectMapper JSON = new ObjectMapper();

    final Setup setup;
    final Admin admin;
    final KafkaProducer<byte[], byte[]> producer;
    final byte[] noise;
    final Ledger ledger = new Ledger();
    final Latencies acknowledgement = new Latencies();
    final Latencies endToEnd = new Latencies();
    final Map<Thread, Integer> assignedCounts = new ConcurrentHashMap<>();
    int sent;

    public static void main(String[] arguments) throws Exception {
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> {
            error.printStackTrace();
            System.exit(1);
        });

        var input = new BufferedReader(new InputStreamReader(System.in));
        var load = new SteadyLoad(JSON.readValue(input.readLine(), Setup.class));
        load.prepare();
        print(Map.of());
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            load.run(JSON.readValue(line, Turn.class));
        }
        System.exit(0);
    }

    SteadyLoad(Setup setup) {
        this.setup = setup;
        admin = Admin.create(setup.client);
        producer = new KafkaProducer<>(setup.client, new ByteArraySerializer(), new ByteArraySerializer());
        noise = new byte[NOISE_STARTS + setup.recordBytes];
        new Random(1).nextBytes(noise);
    }

    void prepare() throws Exception {
        var patient = new DescribeClusterOptions().timeoutMs(WAIT_MS_MAX);
        await(() -> admin.describeCluster(patient).nodes().get().size() == setup.nodes);
        admin.createTopics(List.of(new NewTopic(TOPIC, setup.partitions, (short) setup.nodes).configs(setup.topic))).all().get();
        for (int count = 0; count < setup.consumers; count++) {
            new Thread(this::consume).start();
        }

        var counts = assignedCounts.values();
        int share = setup.partitions / setup.consumers;
        if (!await(() -> counts.stream().filter(count -> count == share).count() == setup.consumers)) {
            throw new IllegalStateException("the members of the group have these numbers of partitions: " + counts);
        }
        // This request waits until each partition has a leader.
        offsetSum(OffsetSpec.latest());
        producer.partitionsFor(TOPIC);
    }

    void run(Turn turn) throws Exception {
        long durationMs = (long) turn.windows * turn.windowMs;
        long planned = turn.rate * durationMs / 1000;
        int sentBefore = sent;
        long began = System.nanoTime();
        var sender = new Thread(() -> produce(turn.rate, planned, began, began + (durationMs + GRACE_MS) * MS));
        sender.start();
        for (int window = 1; window < turn.windows; window++) {
            sleepUntil(began + MS * window * turn.windowMs);
            endWindow(turn);
        }

        // The last window includes the late records.
        sender.join();
        producer.flush();
        long stored = offsetSum(OffsetSpec.latest());
        await(() -> ledger.deliveries() >= stored);
        endWindow(turn);
        print(Map.of("sent", sent, "unsent", planned - (sent - sentBefore), "deleted", offsetSum(OffsetSpec.earliest()),
                     "faults", ledger.faults(sent, stored),
                     "acknowledgement", summary(acknowledgement.measured), "end_to_end", summary(endToEnd.measured)));
    }

    void endWindow(Turn turn) throws Exception {
        print(Map.of("acknowledgement", summary(acknowledgement.endWindow(turn)), "end_to_end", summary(endToEnd.endWindow(turn))));
    }

    void produce(int rate, long count, long began, long deadline) {
        for (long index = 0; index < count && System.nanoTime() < deadline; index++) {
            // The records of one millisecond are due together, because each wake-up takes CPU from the brokers.
            long intended = began + index * 1000 / rate * MS;
            sleepUntil(intended);

            int number = sent;
            sent = Math.incrementExact(sent);
            byte[] key = setup.hasKeys ? ByteBuffer.allocate(Integer.BYTES).putInt(number).array() : null;
            producer.send(new ProducerRecord<>(TOPIC, key, value(number, intended)), (metadata, error) -> {
                if (error == null) {
                    acknowledgement.add(intended);
                    ledger.acknowledge(number);
                }
            });
        }
    }

    void consume() {
        var settings = new HashMap<>(setup.client);
        settings.put("group.id", TOPIC);
        settings.put("auto.offset.reset", "earliest");
        var consumer = new KafkaConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer());
        consumer.subscribe(List.of(TOPIC));

        while (true) {
            var records = consumer.poll(Duration.ofSeconds(1));
            records.forEach(record -> receive(record.partition(), record.value()));
            if (records.isEmpty()) {
                assignedCounts.put(Thread.currentThread(), consumer.assignment().size());
            }
        }
    }

    void receive(int partition, byte[] value) {
        var header = ByteBuffer.wrap(Arrays.copyOf(value, HEADER_BYTES));
        int number = header.getInt();
        long intended = header.getLong();
        if (Arrays.equals(value, value(number, intended))) {
            endToEnd.add(intended);
            ledger.receive(partition, number);
        } else {
            ledger.receiveDamaged();
        }
    }

    byte[] value(int number, long intended) {
        var value = ByteBuffer.allocate(setup.recordBytes).putInt(number).putLong(intended);
        return value.put(noise, Math.floorMod(number + intended, NOISE_STARTS), value.remaining()).array();
    }

    long offsetSum(OffsetSpec spec) throws Exception {
        var request = new HashMap<TopicPartition, OffsetSpec>();
        for (int partition = 0; partition < setup.partitions; partition++) {
            request.put(new TopicPartition(TOPIC, partition), spec);
        }
        return admin.listOffsets(request).all().get().values().stream().mapToLong(found -> found.offset()).sum();
    }

    /** Returns the percentiles in milliseconds. */
    static Map<String, Double> summary(Histogram micros) {
        return Map.of("p50", micros.getValueAtPercentile(50) / 1e3, "p99", micros.getValueAtPercentile(99) / 1e3,
                      "p99.9", micros.getValueAtPercentile(99.9) / 1e3, "max", micros.getMaxValue() / 1e3);
    }

    /** Returns whether the condition holds within the time limit. */
    static boolean await(Callable<Boolean> condition) throws Exception {
        long deadline = System.nanoTime() + WAIT_MS_MAX * MS;
        while (!condition.call() && System.nanoTime() < deadline) {
            Thread.sleep(50);
        }
        return condition.call();
    }

    static void sleepUntil(long time) {
        while (System.nanoTime() < time) {
            LockSupport.parkNanos(time - System.nanoTime());
        }
    }

    static void print(Object line) throws Exception {
        System.out.println(JSON.writeValueAsString(line));
    }

    /** The latencies of the current window, and those of all measured turns, in microseconds. */
    static class Latencies {
        final Recorder current = new Recorder(3);
        final Histogram measured = new Histogram(3);

        void add(long intended) {
            current.recordValue((System.nanoTime() - intended) / 1000);
        }

        Histogram endWindow(Turn turn) {
            Histogram window = current.getIntervalHistogram();
            if (turn.isMeasured) {
                measured.add(window);
            }
            return window;
        }
    }
}
