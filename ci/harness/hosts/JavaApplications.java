// The applications of Kafka's Java client. ci/programs/nemesis/topic_restore/applications.py defines their interface.
import java.io.BufferedReader;
import java.io.FileOutputStream;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.UncheckedIOException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.stream.IntStream;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.CooperativeStickyAssignor;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

public class JavaApplications {
    static final Duration POLL = Duration.ofMillis(200);
    static final int TURN_MS = 100;

    static String bootstrap, topic, library;
    static int partitions;
    static FileOutputStream ledger;
    static volatile boolean isLagging, isProducing = true;

    public static void main(String[] arguments) throws IOException {
        bootstrap = arguments[0];
        topic = arguments[1];
        partitions = Integer.parseInt(arguments[2]);
        ledger = new FileOutputStream(arguments[3], true);
        library = arguments[4];
        for (String role : List.of(arguments).subList(5, arguments.length)) new Thread(() -> run(role), role).start();

        new BufferedReader(new InputStreamReader(System.in)).lines().forEach(command -> {
            if (command.equals("stop-producing")) isProducing = false;
            else isLagging = command.equals("lag");
        });
        System.exit(0);
    }

    static void run(String role) {
        try {
            if (role.equals("producer")) produce(role);
            else if (role.endsWith("queue")) work(role);
            else consume(role);
        } catch (Exception error) {
            error.printStackTrace();
            say(role, "failed " + error.toString().replace('\n', ' '));
        }
    }

    static void produce(String role) throws InterruptedException {
        Map<String, Object> settings = Map.of("bootstrap.servers", bootstrap);
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            for (int number = 0; isProducing; number++) {
                String value = library + "-" + number;
                long sent = System.nanoTime();
                producer.send(new ProducerRecord<>(topic, value, value), (stored, error) -> {
                    if (error != null) System.err.println(value + ": " + error);
                    else say(role, "acked " + stored.partition() + " " + stored.offset() + " " + value + " " + sent);
                });
                Thread.sleep(TURN_MS);
            }
        }
        say(role, "stopped");
    }

    static void consume(String role) {
        var settings = settingsOf(role);
        settings.put("auto.offset.reset", "earliest");
        if (role.endsWith("consumer")) settings.put("group.protocol", "consumer");
        if (role.endsWith("cooperative")) {
            settings.put("partition.assignment.strategy", CooperativeStickyAssignor.class.getName());
        }
        var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
        if (role.equals("assigned")) {
            var places = IntStream.range(0, partitions).mapToObj(index -> new TopicPartition(topic, index));
            consumer.assign(places.toList());
        } else {
            consumer.subscribe(List.of(topic));
        }

        while (true) {
            if (role.startsWith("lagging")) setPaused(consumer, isLagging);
            for (var record : consumer.poll(POLL)) say(role, "read", record);
        }
    }

    static void setPaused(KafkaConsumer<String, String> consumer, boolean isPaused) {
        try {
            if (isPaused) consumer.pause(consumer.assignment());
            else consumer.resume(consumer.paused());
        } catch (IllegalStateException error) {
            // The assignment has changed between the two calls, so the next turn tries again.
            System.err.println(error);
        }
    }

    static void work(String role) {
        boolean mayLag = role.startsWith("lagging");
        var settings = settingsOf(role);
        if (mayLag) settings.put("share.acknowledgement.mode", "explicit");
        var consumer = new KafkaShareConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
        consumer.subscribe(List.of(topic));

        // The value of the job that keeps failing in each partition.
        Map<Integer, String> failing = new HashMap<>();
        while (true) {
            List<ConsumerRecord<String, String>> accepted = new ArrayList<>();
            for (var job : consumer.poll(POLL)) {
                say(role, "read", job);
                boolean fails = mayLag && isLagging
                    && failing.computeIfAbsent(job.partition(), index -> job.value()).equals(job.value());
                if (mayLag) consumer.acknowledge(job, fails ? AcknowledgeType.RELEASE : AcknowledgeType.ACCEPT);
                if (fails) continue;
                say(role, "accepted", job);
                accepted.add(job);
            }
            if (accepted.isEmpty()) continue;

            Set<Integer> confirmed = new HashSet<>();
            consumer.commitSync().forEach((place, error) -> {
                if (error.isEmpty()) confirmed.add(place.partition());
            });
            for (var job : accepted) {
                if (confirmed.contains(job.partition())) say(role, "confirmed", job);
            }
        }
    }

    static Map<String, Object> settingsOf(String role) {
        return new HashMap<>(Map.of("bootstrap.servers", bootstrap, "group.id", topic + "-" + library + "-" + role));
    }

    static void say(String role, String event, ConsumerRecord<String, String> record) {
        say(role, event + " " + record.partition() + " " + record.offset() + " " + record.value());
    }

    static void say(String role, String text) {
        try {
            ledger.write((System.nanoTime() + " " + role + " " + text + "\n").getBytes());
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }
}
