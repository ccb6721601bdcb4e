/*
 * Delays the packets of one direction by DELAY_MS, for kernels without netem. The other direction is not affected.
 *
 *   late-replies FROM_PID TO_PID DEVICE DELAY_MS [SHARE]
 *
 * The program creates the TUN device DEVICE in the network namespaces of both processes. Packets that are routed into
 * it in the first namespace come out in the second, in order. With SHARE (0..1), only that share of the packets is
 * delayed, and the others overtake them.
 */
#define _GNU_SOURCE
#include <fcntl.h>
#include <linux/if.h>
#include <linux/if_tun.h>
#include <poll.h>
#include <sched.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <time.h>
#include <unistd.h>

enum { MAX_WAITING = 65536, PACKET_BYTES = 1600 };

struct packet {
  double due_ms;
  ssize_t size;
  unsigned char bytes[PACKET_BYTES];
};

static double now_ms(void) {
  struct timespec t;
  clock_gettime(CLOCK_MONOTONIC, &t);
  return (double)t.tv_sec * 1e3 + (double)t.tv_nsec / 1e6;
}

/* Creates a TUN device in the network namespace of a process. The device stays there when this program leaves it. */
static int tun(const char *pid, const char *name) {
  char path[64];
  struct ifreq request;
  snprintf(path, sizeof path, "/proc/%s/ns/net", pid);
  int space = open(path, O_RDONLY);
  if (space < 0 || setns(space, CLONE_NEWNET) < 0) {
    perror(path);
    exit(1);
  }
  int fd = open("/dev/net/tun", O_RDWR | O_NONBLOCK);
  memset(&request, 0, sizeof request);
  request.ifr_flags = IFF_TUN | IFF_NO_PI;
  strncpy(request.ifr_name, name, IFNAMSIZ - 1);
  if (fd < 0 || ioctl(fd, TUNSETIFF, &request) < 0) {
    perror(name);
    exit(1);
  }
  return fd;
}

int main(int argc, char **argv) {
  if (argc != 5 && argc != 6) return 2;
  double delay_ms = atof(argv[4]), share = argc == 6 ? atof(argv[5]) : 1;
  int from = tun(argv[1], argv[3]), to = tun(argv[2], argv[3]);
  struct packet *waiting = malloc(MAX_WAITING * sizeof *waiting);
  unsigned first = 0, next = 0;
  if (waiting == NULL) return 1;
  puts("ready");
  fflush(stdout);
  for (;;) {
    double left_ms = 1000;
    while (first != next && (left_ms = waiting[first % MAX_WAITING].due_ms - now_ms()) <= 0) {
      struct packet *due = &waiting[first++ % MAX_WAITING];
      if (write(to, due->bytes, (size_t)due->size) < 0) {
        /* The device is full or down, so the packet is dropped. */
      }
    }
    struct pollfd end = {from, POLLIN, 0};
    struct timespec wait = {(time_t)(left_ms / 1000), (long)(left_ms * 1e6) % 1000000000L};
    ppoll(&end, 1, first == next ? NULL : &wait, NULL);
    while (next - first < MAX_WAITING) {
      struct packet *read_into = &waiting[next % MAX_WAITING];
      if ((read_into->size = read(from, read_into->bytes, PACKET_BYTES)) <= 0) break;
      if (drand48() >= share) {
        if (write(to, read_into->bytes, (size_t)read_into->size) < 0) {
          /* The device is full or down, so the packet is dropped. */
        }
        continue;
      }
      read_into->due_ms = now_ms() + delay_ms;
      next++;
    }
  }
}
