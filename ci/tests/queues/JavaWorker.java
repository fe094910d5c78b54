// The workers of Kafka's Java client. workers.py defines the arguments.
import java.io.FileOutputStream;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.serialization.StringDeserializer;

public class JavaWorker {
    static final int WORK_MS = 20;

    public static void main(String[] arguments) throws Exception {
        for (int index = 0; index < Integer.parseInt(arguments[4]); index++) {
            new Thread(() -> work(arguments[0], arguments[1], arguments[2], arguments[3])).start();
        }
        System.in.readAllBytes();
        System.exit(0);
    }

    static void work(String bootstrap, String group, String topic, String ledgerPath) {
        Map<String, Object> settings = Map.of("bootstrap.servers", bootstrap, "group.id", group,
            "share.acknowledgement.mode", "explicit", "share.acquire.mode", "record_limit", "max.poll.records", 40);
        String name = ProcessHandle.current().pid() + Thread.currentThread().getName();
        try (var ledger = new FileOutputStream(ledgerPath, true);
             var consumer = new KafkaShareConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(topic));
            while (true) {
                var lines = new StringBuilder();
                for (var job : consumer.poll(Duration.ofSeconds(1))) {
                    short count = job.deliveryCount().orElseThrow();
                    boolean fails = job.value().endsWith("!") && count == 1;
                    lines.append(name + " " + job.offset() + " " + count + " " + job.value() + "\n");
                    consumer.acknowledge(job, fails ? AcknowledgeType.RELEASE : AcknowledgeType.ACCEPT);
                }

                Thread.sleep(WORK_MS);
                ledger.write(lines.toString().getBytes());
                consumer.commitSync();
            }
        } catch (Exception error) {
            error.printStackTrace();
            System.exit(1);
        }
    }
}
