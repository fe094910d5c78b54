// A worker of Kafka's Java client that runs one job at a time. serial_worker.py defines the arguments and the jobs.
import java.io.FileOutputStream;
import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.serialization.StringDeserializer;

public class SerialWorker {
    static final Map<String, Integer> WORK_MS = Map.of("block", 3_600_000, "hang", 3000);

    public static void main(String[] arguments) throws Exception {
        Thread watcher = new Thread(SerialWorker::endWithInput);
        watcher.setDaemon(true);
        watcher.start();

        Map<String, Object> settings = Map.of("bootstrap.servers", arguments[0], "group.id", arguments[1],
            "share.acknowledgement.mode", "explicit", "share.acquire.mode", "record_limit", "max.poll.records", arguments[4]);
        try (var ledger = new FileOutputStream(arguments[3], true)) {
            while (true) {
                try (var consumer = new KafkaShareConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
                    consumer.subscribe(List.of(arguments[2]));
                    work(consumer, ledger);
                }
            }
        }
    }

    static void work(KafkaShareConsumer<String, String> consumer, FileOutputStream ledger) throws Exception {
        while (true) {
            for (var job : consumer.poll(Duration.ofSeconds(1))) {
                short count = job.deliveryCount().orElseThrow();
                ledger.write((ProcessHandle.current().pid() + " " + job.offset() + " " + count + " " + job.value() + "\n").getBytes());
                String kind = job.value().split("-")[0];
                Thread.sleep(WORK_MS.getOrDefault(kind, 20));
                if (kind.equals("hang") || kind.equals("crash")) Runtime.getRuntime().halt(0);
                if (kind.equals("raise")) return;

                consumer.acknowledge(job, AcknowledgeType.ACCEPT);
                consumer.commitSync();
                if (kind.equals("last")) return;
            }
        }
    }

    static void endWithInput() {
        try {
            System.in.readAllBytes();
        } catch (IOException error) {
            error.printStackTrace();
        }
        Runtime.getRuntime().halt(0);
    }
}
