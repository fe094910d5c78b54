// Buffered connections for the text protocols of NATS and Redis.
#include <arpa/inet.h>
#include <netinet/tcp.h>
#include <unistd.h>

#include "load.h"

#define BUFFER_BYTES (2 << 20)

static __thread int connection;
static __thread char *buffer, *next, *end;

int connect_lines(void) {
    struct sockaddr_in address = {AF_INET, htons(atoi(load.port)), {htonl(INADDR_LOOPBACK)}};
    connection = socket(AF_INET, SOCK_STREAM, 0);
    if (connect(connection, (struct sockaddr *)&address, sizeof address)) err(1, "cannot connect");
    setsockopt(connection, IPPROTO_TCP, TCP_NODELAY, &(int){1}, sizeof(int));
    setsockopt(connection, SOL_SOCKET, SO_RCVTIMEO, &(struct timeval){.tv_sec = 30}, sizeof(struct timeval));
    buffer = next = end = malloc(BUFFER_BYTES);
    return connection;
}

static void read_more(void) {
    size_t left = end - next;
    next = memmove(buffer, next, left);
    ssize_t count = read(connection, buffer + left, BUFFER_BYTES - left);
    if (count <= 0) errx(1, "the server is silent or has closed the connection");
    end = buffer + left + count;
}

char *read_block(size_t count) {
    while (end - next < count + 2) read_more();
    char *block = next;
    block[count] = 0;
    next += count + 2;
    return block;
}

char *read_line(void) {
    char *found;
    while (!(found = memchr(next, '\r', end - next))) read_more();
    return read_block(found - next);
}

void write_values(int socket, const char *head) {
    static char *batch;
    static size_t bytes;
    if (!batch) {
        FILE *stream = open_memstream(&batch, &bytes);
        for (int at = 0; at < load.batch_records; at++) {
            fputs(head, stream);
            fwrite(load.values + at * load.record_bytes, 1, load.record_bytes, stream);
            fputs("\r\n", stream);
        }
        fclose(stream);
    }
    if (write(socket, batch, bytes) != bytes) err(1, "cannot send");
}
