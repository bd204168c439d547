// Forwards IPv4 packets between tun devices, with the delay and the bandwidth of each link. Many kernels lack `tc netem`.
//
//     delay-links DESCRIPTOR..
//
// The Nth descriptor is the device of the host whose address ends in N. The standard input has a line for each direction of a link:
// "FROM TO DELAY_US BYTES_PER_S BUFFER_US". A bandwidth of 0 is unlimited.

#define _GNU_SOURCE
#include <err.h>
#include <linux/virtio_net.h>
#include <netinet/ip.h>
#include <poll.h>
#include <signal.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/queue.h>
#include <time.h>
#include <unistd.h>

#define HOSTS_MAX 8
#define PACKET_BYTES_MAX (sizeof(struct virtio_net_hdr) + IP_MAXPACKET)
#define SECOND_US 1000000

struct packet {
    STAILQ_ENTRY(packet) queue;
    int64_t arrival_us;
    size_t size;
    unsigned char bytes[];
};

struct link {
    int64_t delay_us;
    int64_t bytes_per_s;
    // A packet that would wait longer than this for its turn is dropped.
    int64_t buffer_us;
    // When the link has transmitted all packets that it has accepted.
    int64_t idle_at_us;
    STAILQ_HEAD(, packet) in_flight;
};

// Hosts are counted from 0 here.
static int host_count;
static struct pollfd devices[HOSTS_MAX];
static struct link links[HOSTS_MAX][HOSTS_MAX];

static int64_t now_us(void) {
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return (int64_t)time.tv_sec * SECOND_US + time.tv_nsec / 1000;
}

static void read_links(void) {
    for (int from = 0; from < host_count; from++) {
        for (int to = 0; to < host_count; to++) {
            STAILQ_INIT(&links[from][to].in_flight);
        }
    }

    int from, to;
    long long delay_us, bytes_per_s, buffer_us;
    while (scanf("%d %d %lld %lld %lld", &from, &to, &delay_us, &bytes_per_s, &buffer_us) == 5) {
        if (from < 1 || from > host_count || to < 1 || to > host_count) {
            errx(2, "the link from %d to %d has no device", from, to);
        }
        struct link *link = &links[from - 1][to - 1];
        link->delay_us = delay_us;
        link->bytes_per_s = bytes_per_s;
        link->buffer_us = buffer_us;
    }
}

// Returns the host to which a packet is addressed, or -1.
static int destination(const unsigned char *bytes, size_t size) {
    struct iphdr header;
    if (size < sizeof(struct virtio_net_hdr) + sizeof header) {
        return -1;
    }
    memcpy(&header, bytes + sizeof(struct virtio_net_hdr), sizeof header);

    int host = (int)(ntohl(header.daddr) & 0xff) - 1;
    return header.version == 4 && host < host_count ? host : -1;
}

static void enqueue(struct link *link, const unsigned char *bytes, size_t size) {
    int64_t departure_us = now_us();
    if (link->bytes_per_s > 0) {
        int64_t wait_us = link->idle_at_us > departure_us ? link->idle_at_us - departure_us : 0;
        if (wait_us > link->buffer_us) {
            return;
        }
        departure_us += wait_us + (int64_t)size * SECOND_US / link->bytes_per_s;
        link->idle_at_us = departure_us;
    }

    struct packet *packet = malloc(sizeof *packet + size);
    if (packet == NULL) {
        err(1, "no memory for a packet");
    }
    packet->arrival_us = departure_us + link->delay_us;
    packet->size = size;
    memcpy(packet->bytes, bytes, size);
    STAILQ_INSERT_TAIL(&link->in_flight, packet, queue);
}

static void receive_from(int from) {
    static unsigned char bytes[PACKET_BYTES_MAX];
    ssize_t size;
    while ((size = read(devices[from].fd, bytes, sizeof bytes)) > 0) {
        int to = destination(bytes, size);
        if (to >= 0) {
            enqueue(&links[from][to], bytes, size);
        }
    }
}

// Delivers the packets of a link that have arrived. Returns when the next one arrives.
static int64_t deliver(struct link *link, int to) {
    struct packet *packet;
    while ((packet = STAILQ_FIRST(&link->in_flight)) != NULL) {
        if (packet->arrival_us > now_us()) {
            return packet->arrival_us;
        }
        if (write(devices[to].fd, packet->bytes, packet->size) < 0) {
            warn("host %d refused a packet", to + 1);
        }
        STAILQ_REMOVE_HEAD(&link->in_flight, queue);
        free(packet);
    }
    return INT64_MAX;
}

// Delivers on all links. Returns how long nothing more arrives, at most a second.
static struct timespec deliver_all(void) {
    int64_t next_us = now_us() + SECOND_US;
    for (int from = 0; from < host_count; from++) {
        for (int to = 0; to < host_count; to++) {
            int64_t arrival_us = deliver(&links[from][to], to);
            if (arrival_us < next_us) {
                next_us = arrival_us;
            }
        }
    }

    int64_t wait_us = next_us - now_us();
    if (wait_us < 0) {
        wait_us = 0;
    }
    return (struct timespec){.tv_sec = wait_us / SECOND_US, .tv_nsec = wait_us % SECOND_US * 1000};
}

int main(int argc, char **argv) {
    host_count = argc - 1;
    if (host_count < 1 || host_count > HOSTS_MAX) {
        errx(2, "pass the descriptors of 1 to %d tun devices", HOSTS_MAX);
    }
    for (int host = 0; host < host_count; host++) {
        devices[host] = (struct pollfd){.fd = atoi(argv[host + 1]), .events = POLLIN};
    }

    // Nothing keeps running if the benchmark is killed.
    prctl(PR_SET_PDEATHSIG, SIGKILL);
    read_links();

    // By default the kernel lets each wait take 50 microseconds longer.
    prctl(PR_SET_TIMERSLACK, 1);
    for (;;) {
        struct timespec timeout = deliver_all();
        ppoll(devices, host_count, &timeout, NULL);
        for (int host = 0; host < host_count; host++) {
            if (devices[host].revents & POLLIN) {
                receive_from(host);
            }
        }
    }
}
