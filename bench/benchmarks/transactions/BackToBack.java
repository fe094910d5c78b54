import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.util.Map;

import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * A producer with default settings that commits transactions of one record, back to back.
 *
 * Arguments: the bootstrap addresses, the topic, and the milliseconds of a round. Each line of the input starts a
 * round. The output of a round is the number of transactions and their nanoseconds, and then `end`.
 */
public class BackToBack {
    public static void main(String[] arguments) throws Exception {
        String topic = arguments[1];
        long roundNanos = Long.parseLong(arguments[2]) * 1_000_000;
        Map<String, Object> settings = Map.of("bootstrap.servers", arguments[0], "transactional.id", "java-" + topic);
        var input = new BufferedReader(new InputStreamReader(System.in));
        try (var producer = new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer())) {
            producer.initTransactions();
            producer.partitionsFor(topic);
            while (input.readLine() != null) {
                long began = System.nanoTime();
                long count = 0;
                for (; System.nanoTime() - began < roundNanos; count++) {
                    producer.beginTransaction();
                    producer.send(new ProducerRecord<>(topic, "v".repeat(100).getBytes()));
                    producer.commitTransaction();
                }
                System.out.println(count + " " + (System.nanoTime() - began) + "\nend");
            }
        }
    }
}
