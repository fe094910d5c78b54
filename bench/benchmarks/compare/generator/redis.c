// Redis Streams: pipelined XADD, and XRANGE.
#include "load.h"

// Records of one XRANGE.
#define RANGE 256

static int producer;
static char head[512];
static __thread int reader;

// Returns the length of the next array or string.
static long read_length(void) {
    char *line = read_line();
    if (*line != '*' && *line != '$') errx(1, "Redis: %s", line);
    return atol(line + 1);
}

void open_producer(void) {
    producer = connect_lines();
    snprintf(head, sizeof head, "*5\r\n$4\r\nXADD\r\n$%zu\r\n%s\r\n$1\r\n*\r\n$1\r\nv\r\n$%d\r\n", strlen(load.topic), load.topic,
             load.record_bytes);
}

void send_batch(long number) { write_values(producer, head); }

long receive_acks(void) {
    read_block(read_length());
    return 1;
}

void open_reader(int number) { reader = connect_lines(); }

long receive_values(void) {
    static __thread char last[64] = "0-0";
    dprintf(reader, "XRANGE %s (%s + COUNT %d\r\n", load.topic, last, RANGE);
    long bytes = 0;
    // An entry is [id, [field, value]].
    for (long left = read_length(); left > 0; left--) {
        read_length();
        snprintf(last, sizeof last, "%s", read_block(read_length()));
        read_length();
        read_block(read_length());
        long length = read_length();
        read_block(length);
        bytes += length;
    }
    if (!bytes) errx(1, "the stream ends too early");
    return bytes;
}
