import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.time.Duration;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.locks.LockSupport;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;

/** The consumers of the Java client. programs.py describes the arguments and the output. */
public class PacedConsumer {
    static final long START_GAP_NS = 800_000_000, STALL_NS = 100_000_000;
    static final Map<Integer, Long> COUNTS = new ConcurrentHashMap<>();

    public static void main(String[] arguments) throws IOException {
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> {
            System.err.println(error);
            Runtime.getRuntime().halt(1);
        });
        for (int at = 3; at < arguments.length; at++) {
            long delayNs = (at - 3) * START_GAP_NS;
            List<TopicPartition> partitions = Arrays.stream(arguments[at].split(","))
                .map(index -> new TopicPartition(arguments[1], Integer.parseInt(index))).toList();
            new Thread(() -> {
                LockSupport.parkNanos(delayNs);
                consume(arguments[0], partitions, Integer.parseInt(arguments[2]));
            }).start();
        }

        var input = new BufferedReader(new InputStreamReader(System.in));
        while (input.readLine() != null) {
            COUNTS.forEach((partition, count) -> System.out.println(partition + " " + count));
            System.out.println("end");
        }
        Runtime.getRuntime().halt(0);
    }

    static void consume(String bootstrap, List<TopicPartition> partitions, int rate) {
        var bytes = new ByteArrayDeserializer();
        var consumer = new KafkaConsumer<>(Map.<String, Object>of("bootstrap.servers", bootstrap), bytes, bytes);
        consumer.assign(partitions);
        consumer.seekToBeginning(partitions);

        long due = System.nanoTime();
        while (true) {
            for (var record : consumer.poll(Duration.ofSeconds(1))) {
                COUNTS.merge(record.partition(), 1L, Long::sum);
                if (rate > 0) {
                    due = Math.max(due, System.nanoTime() - STALL_NS) + 1_000_000_000L / rate;
                    LockSupport.parkNanos(due - System.nanoTime());
                }
            }
        }
    }
}
