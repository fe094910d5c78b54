// The commands of JavaClient for transactions. clients/transactions.py describes them.

import com.fasterxml.jackson.databind.JsonNode;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Future;
import java.util.concurrent.TimeoutException;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.clients.producer.RecordMetadata;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringSerializer;

class JavaTransactions {
    static final Map<String, KafkaProducer<String, String>> PRODUCERS = new HashMap<>();

    static Object handle(JsonNode c) throws Exception {
        String name = c.path("name").asText();
        KafkaProducer<String, String> producer = PRODUCERS.get(name);
        switch (c.path("do").asText()) {
            case "transaction_init" -> PRODUCERS.put(name, initialized(c));
            case "transaction_begin" -> producer.beginTransaction();
            case "transaction_send" -> send(producer, c);
            case "transaction_offset" -> sendOffset(producer, c);
            case "transaction_commit" -> producer.commitTransaction();
            case "transaction_abort" -> producer.abortTransaction();
            case "transaction_close" -> PRODUCERS.remove(name).close(Duration.ofSeconds(1));
            default -> throw new JavaClient.Unsupported(c.path("do").asText());
        }
        return null;
    }

    static Object values(JsonNode c) throws TimeoutException {
        List<Object> found = new ArrayList<>();
        try (var consumer = JavaClient.consumer(Map.of("isolation.level", c.path("isolation").asText(),
                "auto.offset.reset", "earliest", "fetch.max.wait.ms", 100))) {
            consumer.assign(List.of(new TopicPartition(c.path("topic").asText(), 0)));
            for (int attempt = 0; attempt < JavaClient.WAIT_S; attempt++)
                for (var record : consumer.poll(Duration.ofSeconds(1))) {
                    String value = new String(record.value(), StandardCharsets.UTF_8);
                    found.add(List.of(record.offset(), value));
                    if (value.equals(c.path("last").asText())) return found;
                }
        }
        throw new TimeoutException("the last value does not follow " + found);
    }

    static KafkaProducer<String, String> initialized(JsonNode c) {
        Map<String, Object> more = Map.of("transactional.id", c.path("id").asText(), "max.block.ms", 20_000,
                "compression.type", c.path("codec").asText("none"), "transaction.timeout.ms", c.path("timeout_ms").asInt(60_000));
        var producer = new KafkaProducer<>(JavaClient.settings(more), new StringSerializer(), new StringSerializer());
        try {
            producer.initTransactions();
            return producer;
        } catch (KafkaException error) {
            producer.close(Duration.ZERO);
            throw error;
        }
    }

    static void send(KafkaProducer<String, String> producer, JsonNode c) throws Exception {
        List<Future<RecordMetadata>> sent = new ArrayList<>();
        for (JsonNode value : c.path("values")) sent.add(producer.send(new ProducerRecord<>(c.path("topic").asText(), value.asText())));
        for (var one : sent) JavaClient.wait(one);
    }

    static void sendOffset(KafkaProducer<String, String> producer, JsonNode c) {
        try (var consumer = JavaClient.consumer(Map.of("group.id", c.path("group").asText()))) {
            var offsets = Map.of(new TopicPartition(c.path("input").asText(), 0), new OffsetAndMetadata(c.path("offset").asLong()));
            producer.sendOffsetsToTransaction(offsets, consumer.groupMetadata());
        }
    }
}
