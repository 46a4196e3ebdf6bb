// The libzmq side of the benchmark: its proxy, a worker and the clients. The worker and the clients
// are the same for both brokers.
//
//   cc -O2 libzmq.c -lzmq -lpthread

#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <zmq.h>

static void *context;
static const char *address;
static int window;
static double seconds;

static void check(int failed, const char *what) {
  if (failed) {
    fprintf(stderr, "%s: %s\n", what, zmq_strerror(zmq_errno()));
    exit(1);
  }
}

static double now(void) {
  struct timespec time;
  clock_gettime(CLOCK_MONOTONIC, &time);
  return time.tv_sec + time.tv_nsec / 1e9;
}

static void *open_socket(int type, const char *endpoint, int binds) {
  void *socket = zmq_socket(context, type);
  int linger = 0;
  zmq_setsockopt(socket, ZMQ_LINGER, &linger, sizeof linger);
  check((binds ? zmq_bind : zmq_connect)(socket, endpoint), endpoint);
  return socket;
}

static void send_request(void *socket) {
  check(zmq_send(socket, "", 0, ZMQ_SNDMORE) < 0, "sending");
  check(zmq_send(socket, "isprime 7", 9, 0) < 0, "sending");
}

// Keeps `window` requests in flight, and returns the number of replies.
static void *client(void *unused) {
  void *socket = open_socket(ZMQ_DEALER, address, 0);
  int timeout_ms = 10000;
  zmq_setsockopt(socket, ZMQ_RCVTIMEO, &timeout_ms, sizeof timeout_ms);
  for (int i = 0; i < window; i++) send_request(socket);
  long replies = 0;
  char text[64];
  for (double end = now() + seconds; now() < end; replies++) {
    check(zmq_recv(socket, text, sizeof text, 0) != 0, "an empty frame");
    check(zmq_recv(socket, text, sizeof text, 0) != 10, "a reply");
    send_request(socket);
  }
  zmq_close(socket);
  return (void *)replies;
}

int main(int count, char **arguments) {
  context = zmq_ctx_new();
  if (count == 4 && !strcmp(arguments[1], "proxy")) {
    void *front = open_socket(ZMQ_ROUTER, arguments[2], 1);
    return zmq_proxy(front, open_socket(ZMQ_DEALER, arguments[3], 1), NULL);
  }
  if (count == 3 && !strcmp(arguments[1], "work")) {
    void *socket = open_socket(ZMQ_REP, arguments[2], 0);
    char text[64];
    int length;
    while ((length = zmq_recv(socket, text, sizeof text, 0)) >= 0) {
      // Our broker begins with an empty request, to learn the name of the worker's service.
      if (length) zmq_send(socket, "7 is prime", 10, 0);
      else zmq_send(socket, "isprime", 7, 0);
    }
    return 1;
  }
  if (count != 6 || strcmp(arguments[1], "request")) return 2;
  address = arguments[2], window = atoi(arguments[4]), seconds = atof(arguments[5]);
  int clients = atoi(arguments[3]);
  pthread_t threads[clients];
  for (int i = 0; i < clients; i++) pthread_create(&threads[i], NULL, client, NULL);
  long sum = 0;
  for (int i = 0; i < clients; i++) {
    void *replies;
    pthread_join(threads[i], &replies);
    sum += (long)replies;
  }
  printf("%ld\n", sum);
  return 0;
}
