// Apache Kafka's own Java clients (kafka-clients). Arguments: bootstrap address.
// Reads one JSON object per line from stdin and prints one response per line, as serve.py does. The records are those
// of records.py.

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.BufferedOutputStream;
import java.io.BufferedReader;
import java.io.ByteArrayOutputStream;
import java.io.FileDescriptor;
import java.io.FileOutputStream;
import java.io.InputStreamReader;
import java.io.OutputStream;
import java.io.PrintStream;
import java.lang.reflect.InvocationTargetException;
import java.nio.charset.StandardCharsets;
import java.security.MessageDigest;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collection;
import java.util.HashMap;
import java.util.HexFormat;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.Set;
import java.util.TreeMap;
import java.util.TreeSet;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.ScheduledExecutorService;
import java.util.concurrent.TimeUnit;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.AlterConfigOp;
import org.apache.kafka.clients.admin.ConfigEntry;
import org.apache.kafka.clients.admin.NewPartitions;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.admin.OffsetSpec;
import org.apache.kafka.clients.admin.RecordsToDelete;
import org.apache.kafka.clients.consumer.ConsumerRebalanceListener;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.consumer.OffsetOutOfRangeException;
import org.apache.kafka.clients.consumer.SubscriptionPattern;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.clients.producer.RecordMetadata;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.errors.ApiException;
import org.apache.kafka.common.header.Header;
import org.apache.kafka.common.header.internals.RecordHeader;
import org.apache.kafka.common.protocol.Errors;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;
import org.apache.kafka.common.utils.internals.AppInfoParser;
import org.apache.kafka.common.utils.internals.Exit;

public class JavaClient {
    static final ObjectMapper JSON = new ObjectMapper();
    // Not System.out, because tools and loggers print to it.
    static final FileOutputStream OUT = new FileOutputStream(FileDescriptor.out);
    static final Map<String, Member> MEMBERS = new HashMap<>();
    static final byte[] PATTERN = new byte[256 + 60_000];
    static final long WAIT_S = 30;
    // Time for which a missing offset is requested again.
    static final long OFFSET_WAIT_S = 8;
    static String bootstrap;
    // The settings of the login of a suite with --secure (logins.py).
    static Map<String, Object> login;
    static Admin admin;
    static Stream stream;

    static class Unsupported extends RuntimeException {
        Unsupported(String what) {
            super(what);
        }
    }

    public static void main(String[] arguments) throws Exception {
        for (int i = 0; i < PATTERN.length; i++) PATTERN[i] = (byte) (7 * i);
        bootstrap = arguments[0];
        login = fields(JSON.readTree(System.getenv().getOrDefault("CI_JAVA_SETTINGS", "{}")));
        // The output of tools and loggers must not mix with the responses.
        System.setOut(System.err);
        BufferedReader commands = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line = commands.readLine(); line != null; line = commands.readLine()) {
            Map<String, Object> reply = new HashMap<>();
            try {
                reply.put("ok", done(JSON.readTree(line)));
            } catch (Unsupported why) {
                reply.put("unsupported", why.getMessage());
            } catch (Throwable thrown) {
                Throwable error = thrown instanceof ExecutionException && thrown.getCause() != null ? thrown.getCause() : thrown;
                error.printStackTrace();
                Map<String, Object> refused = new HashMap<>();
                Errors known = error instanceof OffsetOutOfRangeException ? Errors.OFFSET_OUT_OF_RANGE
                        : error instanceof ApiException ? Errors.forException(error) : Errors.UNKNOWN_SERVER_ERROR;
                refused.put("code", known == Errors.UNKNOWN_SERVER_ERROR ? null : known.code());
                refused.put("text", error.toString());
                reply.put("error", refused);
            }
            say(reply);
        }
        // Members end without leaving their groups.
        Runtime.getRuntime().halt(0);
    }

    static synchronized void say(Map<String, Object> line) throws java.io.IOException {
        OUT.write((JSON.writeValueAsString(line) + "\n").getBytes(StandardCharsets.UTF_8));
    }

    static Object done(JsonNode c) throws Exception {
        String topic = c.path("topic").asText();
        int partition = c.path("partition").asInt(-1), partitions = c.path("partitions").asInt();
        switch (c.path("do").asText()) {
            case "hello":
                return Map.of("name", "kafka-clients (Java)", "version", AppInfoParser.getVersion(), "codecs",
                        List.of("gzip", "snappy", "lz4", "zstd"));
            case "start": {
                Member member = new Member(c);
                MEMBERS.put(member.name, member);
                Thread thread = new Thread(member, member.name);
                thread.setDaemon(true);
                thread.start();
                return null;
            }
            case "stream":
                stream = new Stream(c);
                return null;
            case "stream_end":
                return stream.end();
            case "send_as":
                return sendAs(c);
            case "read_as":
                return readAs(c);
            case "close":
                MEMBERS.get(c.path("name").asText()).closing = true;
                return null;
        }
        // Members need no admin client, and should start fast.
        if (admin == null) admin = Admin.create(settings(Map.of()));
        switch (c.path("do").asText()) {
            case "create": {
                Map<String, String> configs = new HashMap<>();
                c.path("configs").fields().forEachRemaining(e -> configs.put(e.getKey(), e.getValue().asText()));
                short replicas = (short) c.path("replicas").asInt(1);
                return wait(admin.createTopics(List.of(new NewTopic(topic, partitions, replicas).configs(configs))).all());
            }
            case "delete":
                return wait(admin.deleteTopics(List.of(topic)).all());
            case "list":
                return admin.listTopics().names().get().stream().sorted().toList();
            case "describe": {
                List<Object> found = new ArrayList<>();
                for (var p : wait(admin.describeTopics(List.of(topic)).allTopicNames()).get(topic).partitions())
                    found.add(Map.of("id", p.partition(), "leader", p.leader().id(), "replicas", p.replicas().size(), "isr", p.isr().size()));
                return Map.of("partitions", found);
            }
            case "grow":
                return wait(admin.createPartitions(Map.of(topic, NewPartitions.increaseTo(partitions))).all());
            case "config_get": {
                ConfigResource resource = new ConfigResource(ConfigResource.Type.TOPIC, topic);
                ConfigEntry entry = wait(admin.describeConfigs(List.of(resource)).all()).get(resource).get(c.path("name").asText());
                int source = switch (entry.source()) {
                    case DYNAMIC_TOPIC_CONFIG -> 1;
                    case DEFAULT_CONFIG -> 5;
                    default -> -1;
                };
                return Map.of("value", entry.value(), "source", source);
            }
            case "config_set": {
                ConfigEntry entry = new ConfigEntry(c.path("name").asText(), c.path("value").asText());
                return wait(admin.incrementalAlterConfigs(Map.of(new ConfigResource(ConfigResource.Type.TOPIC, topic),
                        List.of(new AlterConfigOp(entry, AlterConfigOp.OpType.SET)))).all());
            }
            case "delete_records": {
                TopicPartition place = new TopicPartition(topic, partition);
                var futures = admin.deleteRecords(Map.of(place, RecordsToDelete.beforeOffset(c.path("before").asLong())));
                return Map.of("low", wait(futures.lowWatermarks().get(place)).lowWatermark());
            }
            case "offset": {
                TopicPartition place = new TopicPartition(topic, partition);
                String at = c.path("at").asText();
                OffsetSpec spec = switch (at) {
                    case "earliest" -> OffsetSpec.earliest();
                    case "latest" -> OffsetSpec.latest();
                    case "max" -> OffsetSpec.maxTimestamp();
                    default -> OffsetSpec.forTimestamp(Long.parseLong(at));
                };
                return admin.listOffsets(Map.of(place, spec)).all().get(OFFSET_WAIT_S, TimeUnit.SECONDS).get(place).offset();
            }
            case "cluster": {
                var found = admin.describeCluster();
                var nodes = wait(found.nodes());
                int controller = wait(found.controller()).id();
                return Map.of("brokers", nodes.size(), "controller_is_a_broker", nodes.stream().anyMatch(n -> n.id() == controller),
                        "has_id", !wait(found.clusterId()).isEmpty());
            }
            case "log_dirs": {
                long size = 0;
                int dirs = 0;
                for (var broker : wait(admin.describeLogDirs(List.of(c.path("broker").asInt())).allDescriptions()).values())
                    for (var dir : broker.values()) {
                        dirs++;
                        for (var entry : dir.replicaInfos().entrySet())
                            if (entry.getKey().topic().equals(topic)) size += entry.getValue().size();
                    }
                return Map.of("dirs", dirs, "has_size", size > 0);
            }
            case "produce":
                return produce(c, topic, partitions);
            case "send":
                return send(c, topic);
            case "read":
                return read(topic, partitions, c.path("dump").asText(null));
            case "fetch":
                return fetch(topic, partition, c.path("offset").asLong());
            case "tool": {
                List<String> words = new ArrayList<>();
                c.path("arguments").forEach(word -> words.add(word.asText().replace("BOOTSTRAP", bootstrap)));
                return tool(c.path("class").asText(), words, c.path("input").asText(""));
            }
            default:
                throw new Unsupported(c.path("do").asText());
        }
    }

    static <T> T wait(Future<T> future) throws Exception {
        return future.get(WAIT_S, TimeUnit.SECONDS);
    }

    static Properties settings(Map<String, Object> more) {
        Properties settings = new Properties();
        settings.put("bootstrap.servers", bootstrap);
        settings.putAll(login);
        settings.putAll(more);
        return settings;
    }

    static Map<String, Object> fields(JsonNode object) {
        Map<String, Object> found = new HashMap<>();
        object.properties().forEach(field -> found.put(field.getKey(), field.getValue().asText()));
        return found;
    }

    // Returns the settings of a command with a login of its own. Kafka reads a bearer token only from a permitted URL.
    static Properties secured(JsonNode c) {
        System.setProperty("org.apache.kafka.sasl.oauthbearer.allowed.urls", c.path("login").path("sasl.oauthbearer.token.endpoint.url").asText());
        return settings(fields(c.path("login")));
    }

    static Object sendAs(JsonNode c) throws Exception {
        try (var producer = new KafkaProducer<>(secured(c), new ByteArraySerializer(), new ByteArraySerializer())) {
            return wait(producer.send(new ProducerRecord<>(c.path("topic").asText(), text(c.path("value").asText())))).offset();
        }
    }

    static Object readAs(JsonNode c) {
        Properties settings = secured(c);
        settings.putAll(Map.of("group.id", c.path("group").asText(), "auto.offset.reset", "earliest", "fetch.max.wait.ms", "100"));
        try (var consumer = new KafkaConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
            consumer.subscribe(List.of(c.path("topic").asText()));
            byte[] value = consumer.poll(Duration.ofSeconds(WAIT_S)).iterator().next().value();
            consumer.commitSync();
            return new String(value, StandardCharsets.UTF_8);
        }
    }

    static ProducerRecord<byte[], byte[]> made(String topic, long seed, int index, long base, int partitions, String profile) {
        long x = (index * 2654435761L + seed * 40503L) & 0xFFFFFFFFL;
        x ^= x >>> 15;
        byte[] key = text("key-" + x % 1000);
        if (profile.equals("text")) return new ProducerRecord<>(topic, null, null, key, text("value-" + index + "-" + x));
        Integer partition = null;
        if (index % 10 == 3) {
            key = null;
            partition = index % partitions;
        } else if (index % 10 == 7) {
            key = new byte[0];
        }
        int length = index % 5000 == 4999 ? 60_000 : (int) (x % 200) + 1;
        byte[] value = java.util.Arrays.copyOfRange(PATTERN, (int) (x & 255), (int) (x & 255) + length);
        if (index % 16 == 6) value = null;
        else if (index % 16 == 12) value = new byte[0];
        List<Header> headers = new ArrayList<>();
        switch (index % 4) {
            case 1 -> headers.add(new RecordHeader("a", text("" + x)));
            case 2 -> {
                headers.add(new RecordHeader("a", text("1")));
                headers.add(new RecordHeader("a", text("2")));
                headers.add(new RecordHeader("b", new byte[0]));
            }
            case 3 -> headers.add(new RecordHeader("größe", text(Long.toHexString(x))));
            default -> { }
        }
        long timestamp = base + index - (index % 7 == 0 ? 50 : 0);
        return new ProducerRecord<>(topic, partition, timestamp, key, value, headers);
    }

    static byte[] text(String text) {
        return text.getBytes(StandardCharsets.UTF_8);
    }

    static Object produce(JsonNode c, String topic, int partitions) throws Exception {
        Map<String, Object> more = new HashMap<>();
        more.put("compression.type", c.path("codec").asText("none"));
        more.put("acks", c.path("acks").asText("all"));
        // Idempotence is on by default here. Without it, a retry may overtake later records.
        if (c.has("idempotent")) more.put("enable.idempotence", c.path("idempotent").asBoolean());
        more.put("linger.ms", 20);
        List<Future<RecordMetadata>> sent = new ArrayList<>();
        try (var producer = new KafkaProducer<>(settings(more), new ByteArraySerializer(), new ByteArraySerializer())) {
            for (int index = 0; index < c.path("count").asInt(); index++)
                sent.add(producer.send(made(topic, c.path("seed").asLong(), index, c.path("base").asLong(), partitions,
                        c.path("profile").asText("full"))));
            producer.flush();
        }
        for (var one : sent) one.get(1, TimeUnit.SECONDS);
        return Map.of("acked", sent.size());
    }

    static Object send(JsonNode c, String topic) throws Exception {
        Integer partition = c.hasNonNull("partition") ? c.path("partition").asInt() : null;
        Long timestamp = c.path("timestamp").asLong() > 0 ? c.path("timestamp").asLong() : null;
        Map<String, Object> more = Map.of("max.request.size", 10_000_000, "max.block.ms", 8000, "delivery.timeout.ms", 8000,
                "request.timeout.ms", 4000, "linger.ms", 0);
        try (var producer = new KafkaProducer<>(settings(more), new ByteArraySerializer(), new ByteArraySerializer())) {
            byte[] value = text("x".repeat(c.path("size").asInt(10)));
            RecordMetadata placed = wait(producer.send(new ProducerRecord<>(topic, partition, timestamp, null, value)));
            return Map.of("partition", placed.partition(), "offset", placed.offset());
        }
    }

    static KafkaConsumer<byte[], byte[]> consumer() {
        return consumer(Map.of());
    }

    static KafkaConsumer<byte[], byte[]> consumer(Map<String, Object> more) {
        Properties all = settings(Map.of("auto.offset.reset", "none", "enable.auto.commit", false, "max.poll.records", 5000,
                "allow.auto.create.topics", false));
        all.putAll(more);
        return new KafkaConsumer<>(all, new ByteArrayDeserializer(), new ByteArrayDeserializer());
    }

    static Object read(String topic, int partitions, String dump) throws Exception {
        Digest[] digests = new Digest[partitions];
        List<TopicPartition> places = new ArrayList<>();
        for (int p = 0; p < partitions; p++) {
            digests[p] = new Digest(dump == null ? null : dump + "." + p);
            places.add(new TopicPartition(topic, p));
        }
        try (var consumer = consumer()) {
            long wanted = 0;
            for (long offset : consumer.endOffsets(places).values()) wanted += offset;
            for (long offset : consumer.beginningOffsets(places).values()) wanted -= offset;
            consumer.assign(places);
            consumer.seekToBeginning(places);
            long deadline = System.nanoTime() + 90_000_000_000L;
            while (wanted > 0 && System.nanoTime() < deadline)
                for (var found : consumer.poll(Duration.ofSeconds(1))) {
                    digests[found.partition()].add(found);
                    wanted--;
                }
        }
        List<Object> results = new ArrayList<>();
        for (Digest digest : digests) results.add(digest.result());
        return Map.of("partitions", results);
    }

    static Object fetch(String topic, int partition, long offset) {
        try (var consumer = consumer()) {
            TopicPartition place = new TopicPartition(topic, partition);
            consumer.assign(List.of(place));
            consumer.seek(place, offset);
            for (int attempt = 0; attempt < 20; attempt++)
                for (var found : consumer.poll(Duration.ofSeconds(1)))
                    return Map.of("offset", found.offset(), "timestamp", found.timestamp(), "time_type",
                            switch (found.timestampType()) {
                                case CREATE_TIME -> "create";
                                case LOG_APPEND_TIME -> "append";
                                default -> "none";
                            });
        }
        return null;
    }

    // Thrown when a tool would end the process.
    static class Left extends RuntimeException { }

    // Runs a tool in this process, as its script would run it. A new JVM for each call would take longer than all calls
    // together.
    static Object tool(String name, List<String> words, String input) throws Exception {
        ByteArrayOutputStream printed = new ByteArrayOutputStream();
        PrintStream out = System.out, err = System.err;
        var in = System.in;
        // Some tools catch this exception and exit again with another status. The first status is the right one.
        int[] first = {-1};
        Exit.Procedure leave = (status, message) -> {
            if (first[0] < 0) first[0] = status;
            throw new Left();
        };
        Exit.setExitProcedure(leave);
        Exit.setHaltProcedure(leave);
        // The console producer sends its last records when the process ends.
        List<Runnable> last = new ArrayList<>();
        Exit.setShutdownHookAdder((hook, runnable) -> last.add(runnable));
        System.setIn(new java.io.ByteArrayInputStream(text(input)));
        PrintStream both = new PrintStream(printed, true, StandardCharsets.UTF_8);
        System.setOut(both);
        System.setErr(both);
        try {
            Class.forName(name).getMethod("main", String[].class).invoke(null, (Object) words.toArray(new String[0]));
        } catch (InvocationTargetException thrown) {
            if (!(thrown.getCause() instanceof Left)) throw (Exception) thrown.getCause();
        } finally {
            last.forEach(Runnable::run);
            both.flush();
            System.setOut(out);
            System.setErr(err);
            System.setIn(in);
            Exit.resetExitProcedure();
            Exit.resetHaltProcedure();
            Exit.resetShutdownHookAdder();
        }
        return Map.of("status", Math.max(first[0], 0), "printed", printed.toString(StandardCharsets.UTF_8));
    }

    static class Digest {
        final HexFormat hex = HexFormat.of();
        final MessageDigest content = MessageDigest.getInstance("SHA-256"), times = MessageDigest.getInstance("SHA-256");
        final OutputStream dump;
        int count;

        Digest(String path) throws Exception {
            dump = path == null ? null : new BufferedOutputStream(new FileOutputStream(path));
        }

        void add(ConsumerRecord<byte[], byte[]> found) throws Exception {
            List<String> headers = new ArrayList<>();
            for (Header header : found.headers()) headers.add(hex.formatHex(text(header.key())) + ":" + spelled(header.value()));
            byte[] line = text(found.offset() + " " + spelled(found.key()) + " " + spelled(found.value()) + " " + String.join(";", headers) + "\n");
            count++;
            content.update(line);
            times.update(text(found.offset() + " " + found.timestamp() + "\n"));
            if (dump != null) {
                dump.write(text(found.timestamp() + " "));
                dump.write(line);
            }
        }

        String spelled(byte[] data) {
            return data == null ? "-" : hex.formatHex(data);
        }

        Object result() throws Exception {
            if (dump != null) dump.close();
            return Map.of("count", count, "content", hex.formatHex(content.digest()), "times", hex.formatHex(times.digest()));
        }
    }

    // The producer and the consumer of ci/tests/cluster. stream_ledger.py describes their ledger.
    static class Stream {
        final List<TopicPartition> places = new ArrayList<>();
        final ScheduledExecutorService clock = Executors.newSingleThreadScheduledExecutor();
        final KafkaProducer<byte[], byte[]> producer;
        final PrintStream ledger;
        int turns;

        Stream(JsonNode c) throws Exception {
            for (int p = 0; p < c.path("partitions").asInt(); p++) places.add(new TopicPartition(c.path("topic").asText(), p));
            ledger = new PrintStream(new FileOutputStream(c.path("ledger").asText(), true));
            Map<String, Object> more = given(c.path("producer"));
            if (c.hasNonNull("timeout_ms")) more.put("request.timeout.ms", c.path("timeout_ms").asInt());
            producer = new KafkaProducer<>(settings(more), new ByteArraySerializer(), new ByteArraySerializer());
            clock.scheduleWithFixedDelay(this::produce, 0, c.path("turn_ms").asLong(), TimeUnit.MILLISECONDS);
            new Thread(() -> consume(given(c.path("consumer")))).start();
        }

        static Map<String, Object> given(JsonNode settings) {
            Map<String, Object> found = new HashMap<>();
            settings.fieldNames().forEachRemaining(name -> found.put(name, settings.path(name).asText()));
            return found;
        }

        void produce() {
            byte[] number = text("" + turns++);
            for (TopicPartition place : places)
                producer.send(new ProducerRecord<>(place.topic(), place.partition(), null, number), (placed, error) -> {
                    if (error == null) note("acked", place.partition(), number, placed.offset());
                    else ledger.println("failed " + error);
                });
        }

        void consume(Map<String, Object> more) {
            try (var consumer = consumer(more)) {
                consumer.assign(places);
                for (TopicPartition place : places) consumer.seek(place, 0);
                while (true)
                    for (var found : consumer.poll(Duration.ofSeconds(1))) note("read", found.partition(), found.value(), found.offset());
            } catch (RuntimeException error) {
                ledger.println("failed " + error);
            }
        }

        void note(String event, int partition, byte[] number, long offset) {
            ledger.println(event + " " + partition + " " + new String(number, StandardCharsets.UTF_8) + " " + offset + " " + System.nanoTime());
        }

        int end() throws Exception {
            clock.shutdown();
            clock.awaitTermination(WAIT_S, TimeUnit.SECONDS);
            producer.close();
            return turns;
        }
    }

    // A member of a group. member.py describes its ledger.
    static class Member implements Runnable, ConsumerRebalanceListener {
        final String name;
        final JsonNode settings;
        final Properties properties = new Properties();
        final Set<String> owned = new TreeSet<>();
        final Map<TopicPartition, Long> positions = new HashMap<>();
        final Map<String, long[]> pending = new TreeMap<>();
        volatile boolean closing;
        KafkaConsumer<byte[], byte[]> consumer;

        Member(JsonNode settings) {
            this.settings = settings;
            name = settings.path("name").asText();
            properties.putAll(settings(Map.of()));
            properties.put("group.id", settings.path("group").asText());
            properties.put("client.id", name);
            properties.put("enable.auto.commit", "false");
            properties.put("auto.offset.reset", "earliest");
            properties.put("fetch.max.wait.ms", "100");
            properties.put("metadata.max.age.ms", "2000");
            properties.put("reconnect.backoff.max.ms", "500");
            if (settings.path("protocol").asText().equals("consumer")) {
                properties.put("group.protocol", "consumer");
            } else {
                properties.put("group.protocol", "classic");
                properties.put("session.timeout.ms", settings.path("session_ms").asText());
                properties.put("heartbeat.interval.ms", "500");
                properties.put("partition.assignment.strategy", "org.apache.kafka.clients.consumer." + switch (settings.path("assignor").asText()) {
                    case "cooperative" -> "CooperativeStickyAssignor";
                    case "roundrobin" -> "RoundRobinAssignor";
                    default -> "RangeAssignor";
                });
            }
            if (settings.hasNonNull("instance")) properties.put("group.instance.id", settings.path("instance").asText());
        }

        @Override
        public void run() {
            try {
                consumer = new KafkaConsumer<>(properties, new ByteArrayDeserializer(), new ByteArrayDeserializer());
                List<String> topics = new ArrayList<>();
                settings.path("topics").forEach(topic -> topics.add(topic.asText()));
                if (settings.hasNonNull("pattern")) {
                    consumer.subscribe(new SubscriptionPattern(settings.path("pattern").asText()), this);
                } else {
                    consumer.subscribe(topics, this);
                }
                long committed = System.nanoTime();
                while (!closing) {
                    for (var record : consumer.poll(Duration.ofMillis(100))) processed(record);
                    flush();
                    if (System.nanoTime() - committed >= settings.path("commit_ms").asLong() * 1_000_000) {
                        commit(positions.keySet());
                        committed = System.nanoTime();
                    }
                }
                consumer.close();
                if (!owned.isEmpty()) {
                    // The static member keeps its partitions until it returns, but it does not read them any more.
                    owned.clear();
                    owns(null);
                }
                say("closed", Map.of());
            } catch (Exception error) {
                error.printStackTrace();
                say("failed", Map.of("why", error.toString()));
            }
        }

        void processed(ConsumerRecord<byte[], byte[]> record) {
            String place = record.topic() + "/" + record.partition();
            long[] range = pending.get(place);
            if (range != null && range[1] != record.offset() - 1) {
                flush();
                range = null;
            }
            if (range == null) pending.put(place, new long[] {record.offset(), record.offset()});
            else range[1] = record.offset();
            positions.put(new TopicPartition(record.topic(), record.partition()), record.offset() + 1);
        }

        void flush() {
            if (!pending.isEmpty()) say("read", Map.of("at", pending));
            pending.clear();
        }

        void commit(Collection<TopicPartition> places) {
            flush();
            Map<TopicPartition, OffsetAndMetadata> offsets = new HashMap<>();
            Map<String, Long> acked = new HashMap<>();
            for (TopicPartition place : places) {
                Long at = positions.get(place);
                if (at == null) continue;
                offsets.put(place, new OffsetAndMetadata(at));
                acked.put(place.topic() + "/" + place.partition(), at);
            }
            if (offsets.isEmpty()) return;
            try {
                consumer.commitSync(offsets, Duration.ofSeconds(10));
                say("acked", Map.of("at", acked));
            } catch (KafkaException error) {
                say("refused", Map.of("why", error.toString()));
            }
        }

        @Override
        public void onPartitionsAssigned(Collection<TopicPartition> assigned) {
            for (TopicPartition place : assigned) owned.add(place.topic() + "/" + place.partition());
            owns(consumer.groupMetadata().generationId());
        }

        @Override
        public void onPartitionsRevoked(Collection<TopicPartition> revoked) {
            commit(revoked);
            onPartitionsLost(revoked);
        }

        @Override
        public void onPartitionsLost(Collection<TopicPartition> lost) {
            for (TopicPartition place : lost) {
                owned.remove(place.topic() + "/" + place.partition());
                positions.remove(place);
            }
            owns(null);
        }

        void owns(Integer generation) {
            flush();
            Map<String, Object> facts = new HashMap<>();
            facts.put("at", owned);
            facts.put("generation", generation);
            say("owns", facts);
        }

        void say(String event, Map<String, Object> facts) {
            Map<String, Object> line = new HashMap<>(facts);
            line.put("m", name);
            // The machine's monotonic clock, which all processes share.
            line.put("t", System.nanoTime());
            line.put("e", event);
            try {
                JavaClient.say(line);
            } catch (java.io.IOException error) {
                Runtime.getRuntime().halt(1);
            }
        }
    }
}
