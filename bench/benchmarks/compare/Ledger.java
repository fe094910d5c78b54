import java.util.BitSet;
import java.util.HashMap;
import java.util.Map;

/** The fate of each record, by its number. One producer sends the numbers in rising order. */
class Ledger {
    private final BitSet acknowledged = new BitSet();
    private final BitSet received = new BitSet();
    private final Map<Integer, Integer> lastOfPartition = new HashMap<>();
    private long repeated;
    private long reordered;
    private long damaged;

    synchronized void acknowledge(int number) {
        acknowledged.set(number);
    }

    synchronized void receive(int partition, int number) {
        if (received.get(number)) {
            repeated++;
        } else if (number < lastOfPartition.merge(partition, number, Math::max)) {
            reordered++;
        }
        received.set(number);
    }

    synchronized void receiveDamaged() {
        damaged++;
    }

    /** Returns the number of records that the consumers got, in any state. */
    synchronized long deliveries() {
        return received.cardinality() + repeated + damaged;
    }

    /** Returns the count of each fault. `stored` is the sum of the end offsets of all partitions. */
    synchronized Map<String, Long> faults(long sent, long stored) {
        var lost = (BitSet) acknowledged.clone();
        lost.andNot(received);
        return Map.of("refused", sent - acknowledged.cardinality(), "lost", (long) lost.cardinality(), "repeated", repeated,
                      "reordered", reordered, "damaged", damaged, "unread", Math.max(0, stored - deliveries()));
    }
}
