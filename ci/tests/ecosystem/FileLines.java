// Two connectors for Kafka Connect: FileLines$Source sends the lines of a file to a topic, FileLines$Sink appends the
// values of topics to a file.
// Settings: `file`, and `topic` for the source. The source's offset is the number of lines that it has sent.

import java.io.BufferedReader;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.ByteBuffer;
import java.nio.channels.FileChannel;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.util.ArrayList;
import java.util.Collection;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import org.apache.kafka.common.config.ConfigDef;
import org.apache.kafka.connect.connector.Task;
import org.apache.kafka.connect.data.Schema;
import org.apache.kafka.connect.sink.SinkConnector;
import org.apache.kafka.connect.sink.SinkRecord;
import org.apache.kafka.connect.sink.SinkTask;
import org.apache.kafka.connect.source.ExactlyOnceSupport;
import org.apache.kafka.connect.source.SourceConnector;
import org.apache.kafka.connect.source.SourceRecord;
import org.apache.kafka.connect.source.SourceTask;

public class FileLines {
    static final String VERSION = "1";
    static final ConfigDef SETTINGS = new ConfigDef()
        .define("file", ConfigDef.Type.STRING, ConfigDef.Importance.HIGH, "Path of the file")
        .define("topic", ConfigDef.Type.STRING, "", ConfigDef.Importance.HIGH, "Topic of the source");
    static final int LINES_MAX = 500;

    public static class Source extends SourceConnector {
        private Map<String, String> settings;

        public void start(Map<String, String> settings) { this.settings = settings; }
        public Class<? extends Task> taskClass() { return SourceLines.class; }
        public List<Map<String, String>> taskConfigs(int max) { return List.of(settings); }
        public ExactlyOnceSupport exactlyOnceSupport(Map<String, String> settings) { return ExactlyOnceSupport.SUPPORTED; }
        public void stop() {}
        public ConfigDef config() { return SETTINGS; }
        public String version() { return VERSION; }
    }

    public static class SourceLines extends SourceTask {
        private Path file;
        private String topic;
        private BufferedReader reader;
        private final StringBuilder partial = new StringBuilder();
        private long sent;

        public void start(Map<String, String> settings) {
            file = Path.of(settings.get("file"));
            topic = settings.get("topic");
            Map<String, Object> offset = context.offsetStorageReader().offset(partition());
            long skipped = offset == null ? 0 : (Long) offset.get("lines");
            try {
                reader = Files.newBufferedReader(file);
                while (sent < skipped && nextLine() != null) sent++;
            } catch (IOException e) {
                throw new UncheckedIOException(e);
            }
        }

        public List<SourceRecord> poll() throws InterruptedException {
            List<SourceRecord> records = new ArrayList<>();
            try {
                for (String line; records.size() < LINES_MAX && (line = nextLine()) != null; ) {
                    sent++;
                    records.add(new SourceRecord(partition(), Map.of("lines", sent), topic, Schema.STRING_SCHEMA, line));
                }
            } catch (IOException e) {
                throw new UncheckedIOException(e);
            }
            if (records.isEmpty()) Thread.sleep(100);
            return records;
        }

        // Returns the next line, or null until the file has its line feed.
        private String nextLine() throws IOException {
            for (int letter; (letter = reader.read()) != '\n'; partial.append((char) letter))
                if (letter < 0) return null;
            String line = partial.toString();
            partial.setLength(0);
            return line;
        }

        private Map<String, String> partition() { return Collections.singletonMap("file", file.toString()); }
        public void stop() {}
        public String version() { return VERSION; }
    }

    public static class Sink extends SinkConnector {
        private Map<String, String> settings;

        public void start(Map<String, String> settings) { this.settings = settings; }
        public Class<? extends Task> taskClass() { return SinkLines.class; }
        public List<Map<String, String>> taskConfigs(int max) { return Collections.nCopies(max, settings); }
        public void stop() {}
        public ConfigDef config() { return SETTINGS; }
        public String version() { return VERSION; }
    }

    public static class SinkLines extends SinkTask {
        private FileChannel file;

        public void start(Map<String, String> settings) {
            try {
                file = FileChannel.open(Path.of(settings.get("file")), StandardOpenOption.CREATE, StandardOpenOption.APPEND);
            } catch (IOException e) {
                throw new UncheckedIOException(e);
            }
        }

        // Tasks of several workers append to one file, and any of them may be killed. One write for all lines keeps the
        // lines of two tasks apart. The line feed in front ends the line of a killed task.
        public void put(Collection<SinkRecord> records) {
            StringBuilder lines = new StringBuilder("\n");
            for (SinkRecord record : records) lines.append(record.value()).append('\n');
            try {
                if (!records.isEmpty()) file.write(ByteBuffer.wrap(lines.toString().getBytes(StandardCharsets.UTF_8)));
            } catch (IOException e) {
                throw new UncheckedIOException(e);
            }
        }

        public void stop() {
            try {
                file.close();
            } catch (IOException e) {
                throw new UncheckedIOException(e);
            }
        }

        public String version() { return VERSION; }
    }
}
