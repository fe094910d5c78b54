// Prints every committed record of some topics, in the format of `lines_of_librdkafka` in test_kafka.py.
// Arguments: a file with the client's settings, and the topics.

import java.io.FileReader;
import java.time.Duration;
import java.util.Arrays;
import java.util.HexFormat;
import java.util.Properties;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;

public class ReadCommitted {
    public static void main(String[] arguments) throws Exception {
        var settings = new Properties();
        settings.load(new FileReader(arguments[0]));
        settings.put("isolation.level", "read_committed");
        settings.put("auto.offset.reset", "none");

        try (var consumer = new KafkaConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
            var partitions = Arrays.stream(arguments).skip(1)
                .flatMap(topic -> consumer.partitionsFor(topic).stream())
                .map(info -> new TopicPartition(info.topic(), info.partition()))
                .toList();
            var ends = consumer.endOffsets(partitions);
            consumer.assign(partitions);
            consumer.seekToBeginning(partitions);

            var lines = new StringBuilder();
            while (partitions.stream().anyMatch(partition -> consumer.position(partition) < ends.get(partition))) {
                for (var record : consumer.poll(Duration.ofMillis(200))) {
                    lines.append("%s %d %d %d %s %s".formatted(record.topic(), record.partition(), record.offset(),
                        record.timestamp(), hex(record.key()), hex(record.value())));
                    record.headers().forEach(header -> lines.append(" " + header.key() + "=" + hex(header.value())));
                    lines.append("\n");
                }
            }
            System.out.print(lines);
        }
    }

    static String hex(byte[] bytes) {
        return bytes == null ? "-" : "x" + HexFormat.of().formatHex(bytes);
    }
}
