import java.util.TreeMap;

/** Prints the faults of a ledger with the acknowledged records 0, 1 and 2. Arguments: sent, stored, and the arrivals. */
public class LedgerScript {
    public static void main(String[] arguments) {
        var ledger = new Ledger();
        for (int number = 0; number < 3; number++) {
            ledger.acknowledge(number);
        }
        arguments[2].chars().forEach(digit -> ledger.receive(0, digit - '0'));

        var faults = new TreeMap<>(ledger.faults(Long.parseLong(arguments[0]), Long.parseLong(arguments[1])));
        faults.values().removeIf(count -> count == 0);
        System.out.print(faults);
    }
}
