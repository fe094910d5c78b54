// The interface between the generator (load.c) and its Kafka client (kafka.c). Any error ends the program.
#include <err.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

struct load {
    const char *port, *topic;
    int partitions, record_bytes, batch_records;
    // Batches per second, or 0 for a closed loop.
    double rate;
    // The random values of one batch.
    char *values;
};
extern struct load load;

void open_producer(void);
void send_batch(long number);
// Waits for acknowledgements and returns their number of records. Another thread may send meanwhile.
long receive_acks(void);
// With a rate, receive_acks calls this for each record with the number of its batch.
void note_ack(long number);

// Connects this thread as a reader of the topic.
void open_reader(int number);
// Waits for this thread's next records and returns the bytes of their values.
long receive_values(void);
