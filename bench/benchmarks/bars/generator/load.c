// The librdkafka client of the bars. It talks to a broker on the loopback interface, and prints one JSON object.
#include "load.h"

#include <malloc.h>
#include <pthread.h>
#include <stdatomic.h>
#include <sys/prctl.h>
#include <time.h>

#define USAGE \
    "arguments: produce PORT TOPIC PARTITIONS SECONDS BYTES RECORD_BYTES BATCH_RECORDS WARM_UP_SECONDS RATE\n" \
    "       or: consume PORT TOPIC PARTITIONS SECONDS BYTES READERS\n" \
    "SECONDS or BYTES end the run. RATE is in batches per second, or 0 for a closed loop. With a rate\n" \
    "and several partitions, the client lingers as it does by default, and each batch goes to a random partition."
// Unacknowledged batches of a closed loop.
#define WINDOW 8

struct load load;
static double seconds, warm_up_s, started, started_cpu;
static long bytes_max;
// The latency of each batch of an open loop.
static double *latencies_ms;
static atomic_long bytes_read;
static pthread_barrier_t barrier;

static double read_clock(clockid_t clock) {
    struct timespec time;
    clock_gettime(clock, &time);
    return time.tv_sec + time.tv_nsec / 1e9;
}

static double elapsed(void) { return read_clock(CLOCK_MONOTONIC) - started; }

static void start_clocks(void) {
    started = read_clock(CLOCK_MONOTONIC);
    started_cpu = read_clock(CLOCK_PROCESS_CPUTIME_ID);
}

static pthread_t spawn(void *(*work)(void *), long argument) {
    pthread_t thread;
    if (pthread_create(&thread, NULL, work, (void *)argument)) errx(1, "cannot start a thread");
    return thread;
}

// Prints the common fields. Only the rate leaves out the warm-up.
static void report(long bytes, long warm_up_bytes) {
    double all_s = elapsed(), cpu_s = read_clock(CLOCK_PROCESS_CPUTIME_ID) - started_cpu;
    printf("{\"bytes\": %ld, \"seconds\": %f, \"mb_per_s\": %f, \"generator_share\": %f", bytes, all_s,
           (bytes - warm_up_bytes) / 1e6 / (all_s - warm_up_s), cpu_s / all_s);
}

static void produce_closed(void) {
    long sent = 0, acked = 0, warm_up = 0;
    for (;;) {
        double now = elapsed();
        if (now < warm_up_s) warm_up = acked;
        while (now < warm_up_s + seconds && sent * load.record_bytes < bytes_max &&
               sent - acked <= (WINDOW - 1) * load.batch_records) {
            send_batch(sent / load.batch_records);
            sent += load.batch_records;
        }
        if (acked == sent) break;
        acked += receive_acks();
    }
    report(acked * load.record_bytes, warm_up * load.record_bytes);
}

static void *send_on_time(void *count) {
    prctl(PR_SET_TIMERSLACK, 1);
    for (long number = 0; number < (long)count; number++) {
        double due = started + number / load.rate;
        struct timespec time = {(time_t)due, (due - (time_t)due) * 1e9};
        clock_nanosleep(CLOCK_MONOTONIC, TIMER_ABSTIME, &time, NULL);
        send_batch(number);
    }
    return NULL;
}

static int ascending(const void *left, const void *right) {
    return (*(double *)left > *(double *)right) - (*(double *)left < *(double *)right);
}

void note_ack(long number) { latencies_ms[number] = 1e3 * (elapsed() - number / load.rate); }

// Measures from the intended send.
static void produce_open(void) {
    long warm_up = warm_up_s * load.rate, measured = seconds * load.rate, count = warm_up + measured;
    long batch_bytes = (long)load.batch_records * load.record_bytes;
    if (measured < 1) errx(2, "a rate needs at least one batch");
    double *ms = latencies_ms = calloc(count, sizeof *ms);
    pthread_t sender = spawn(send_on_time, count);
    for (long acked = 0; acked < count * load.batch_records;) acked += receive_acks();
    pthread_join(sender, NULL);
    report(count * batch_bytes, warm_up * batch_bytes);
    qsort(ms + warm_up, measured, sizeof *ms, ascending);
    printf(", \"p50_ms\": %f, \"p99_ms\": %f", ms[warm_up + measured / 2], ms[warm_up + measured * 99 / 100]);
}

static void *read_topic(void *number) {
    open_reader((long)number);
    if (pthread_barrier_wait(&barrier) == PTHREAD_BARRIER_SERIAL_THREAD) start_clocks();
    pthread_barrier_wait(&barrier);
    long bytes = 0;
    while (bytes < bytes_max && elapsed() < seconds) bytes += receive_values();
    bytes_read += bytes;
    return NULL;
}

static void consume(int readers) {
    pthread_t threads[readers];
    pthread_barrier_init(&barrier, NULL, readers);
    for (int number = 0; number < readers; number++) threads[number] = spawn(read_topic, number);
    for (int number = 0; number < readers; number++) pthread_join(threads[number], NULL);
    report(bytes_read, 0);
}

int main(int count, char **words) {
    int produces = count == 11 && !strcmp(words[1], "produce");
    if (!produces && (count != 8 || strcmp(words[1], "consume"))) errx(2, USAGE);
    // Freed buffers are reused. Otherwise page faults would take most of the generator's time.
    mallopt(M_MMAP_MAX, 0);
    mallopt(M_ARENA_MAX, 1);
    mallopt(M_TRIM_THRESHOLD, -1);
    load = (struct load){.port = words[2], .topic = words[3], .partitions = atoi(words[4])};
    seconds = atof(words[5]);
    bytes_max = atof(words[6]);
    if (produces) {
        load.record_bytes = atoi(words[7]);
        load.batch_records = atoi(words[8]);
        warm_up_s = atof(words[9]);
        load.rate = atof(words[10]);
        load.values = calloc(load.batch_records, load.record_bytes);
        for (int at = 0; at < load.batch_records * load.record_bytes; at++) load.values[at] = random();
        open_producer();
        start_clocks();
        load.rate ? produce_open() : produce_closed();
    } else {
        consume(atoi(words[7]));
    }
    puts("}");
    fflush(stdout);
    // The threads of librdkafka still run, so no library may clean up.
    _Exit(0);
}
