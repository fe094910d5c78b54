// The interface between the generator (load.c) and one protocol. Any error ends the program.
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

// Connects this thread as a reader of the topic.
void open_reader(int number);
// Waits for this thread's next records and returns the bytes of their values.
long receive_values(void);

// One connection for each thread, for protocols that are made of lines (lines.c).
int connect_lines(void);
// Returns the next line without its end. The next read overwrites it.
char *read_line(void);
// Returns the next `count` bytes, and skips the line end after them.
char *read_block(size_t count);
// Sends each value of a batch after `head`, in one write. All calls must have the same head.
void write_values(int socket, const char *head);
