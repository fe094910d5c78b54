// NATS JetStream: acknowledged publishes, and pull consumers without acknowledgements.
#include <unistd.h>

#include "load.h"

// Records of one pull. Two pulls are in flight.
#define PULL 256

static int producer;
static char head[512];
static __thread int connection;
static __thread char inbox[32];

// Returns the next message, and its size in `bytes`.
static char *read_message(long *bytes) {
    for (;;) {
        char *line = read_line();
        if (!strncmp(line, "MSG ", 4)) return read_block(*bytes = atol(strrchr(line, ' ')));
        if (!strcmp(line, "PING")) dprintf(connection, "PONG\r\n");
        else if (strncmp(line, "INFO ", 5)) errx(1, "NATS: %s", line);
    }
}

static void subscribe(int number) {
    connection = connect_lines();
    snprintf(inbox, sizeof inbox, "in-%d-%d", getpid(), number);
    dprintf(connection, "CONNECT {\"verbose\":false,\"pedantic\":false,\"headers\":true}\r\nSUB %s 1\r\n", inbox);
}

void open_producer(void) {
    subscribe(0);
    producer = connection;
    snprintf(head, sizeof head, "PUB %s %s %d\r\n", load.topic, inbox, load.record_bytes);
}

void send_batch(long number) { write_values(producer, head); }

long receive_acks(void) {
    long bytes;
    char *response = read_message(&bytes);
    if (strstr(response, "\"error\"")) errx(1, "NATS: %s", response);
    return 1;
}

static void request(const char *api, const char *body) {
    dprintf(connection, "PUB $JS.API.CONSUMER.%s.%s.%s %s %zu\r\n%s\r\n", api, load.topic, inbox, inbox, strlen(body), body);
}

void open_reader(int number) {
    char body[512];
    subscribe(number);
    snprintf(body, sizeof body, "{\"stream_name\":\"%s\",\"config\":{\"ack_policy\":\"none\",\"mem_storage\":true}}", load.topic);
    request("CREATE", body);
    receive_acks();
}

long receive_values(void) {
    static __thread int requested;
    for (; requested <= PULL; requested += PULL) {
        char body[16];
        snprintf(body, sizeof body, "%d", PULL);
        request("MSG.NEXT", body);
    }
    long bytes;
    read_message(&bytes);
    requested--;
    return bytes;
}
