// A client of Corosync, which has only a library for C. It starts when three members have joined,
// multicasts messages of 64 bytes for some seconds, with up to 500 in flight, and prints how
// many messages it received per second, and the longest pause between two in milliseconds.
#include <corosync/cpg.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/uio.h>
#include <time.h>
#include <unistd.h>

enum { MEMBERS = 3, WINDOW = 500, DEADLINE_SECONDS = 60 };

static size_t members;
static long received, in_flight;
static double last, longest;

static double now(void) {
  struct timespec time;
  clock_gettime(CLOCK_MONOTONIC, &time);
  return time.tv_sec + time.tv_nsec / 1e9;
}

static void deliver(cpg_handle_t handle, const struct cpg_name *group, uint32_t node, uint32_t pid,
                    void *message, size_t size) {
  double time = now();
  if (received++ && time - last > longest) longest = time - last;
  last = time;
  if (pid == (uint32_t)getpid()) in_flight--;
}

static void change(cpg_handle_t handle, const struct cpg_name *group,
                   const struct cpg_address *list, size_t count, const struct cpg_address *left,
                   size_t left_count, const struct cpg_address *joined, size_t joined_count) {
  members = count;
}

int main(int count, char **arguments) {
  double seconds = atof(arguments[1]);
  char text[64] = {0};
  struct iovec message = {text, sizeof text};
  struct cpg_name group = {5, "bench"};
  cpg_callbacks_t callbacks = {deliver, change};
  cpg_handle_t handle;
  struct pollfd ready = {0, POLLIN, 0};

  alarm(DEADLINE_SECONDS);
  while (cpg_initialize(&handle, &callbacks) != CS_OK) usleep(10000);
  while (cpg_join(handle, &group) != CS_OK) usleep(10000);
  cpg_fd_get(handle, &ready.fd);
  while (members < MEMBERS) cpg_dispatch(handle, CS_DISPATCH_ONE);
  double start = now();
  while (now() < start + seconds) {
    while (in_flight < WINDOW &&
           cpg_mcast_joined(handle, CPG_TYPE_AGREED, &message, 1) == CS_OK)
      in_flight++;
    poll(&ready, 1, 1);
    cs_error_t error = cpg_dispatch(handle, CS_DISPATCH_ALL);
    if (error != CS_OK && error != CS_ERR_TRY_AGAIN) {
      fprintf(stderr, "cpg_dispatch: error %d\n", error);
      return 1;
    }
  }
  printf("%.0f %.0f\n", received / seconds, longest * 1e3);
}
