// Load for brokers of the Kafka protocol, without a client library: its cost would hide the broker's. Each connection has one request
// outstanding. Prints one line of figures.
//
// kafka-load produce HOST:PORT TOPIC BYTES CONNECTIONS SECONDS       requests/s, p50 and p99 in microseconds
// kafka-load consume HOST:PORT TOPIC SECONDS                         bytes/s of whole responses
// kafka-load copy    FILE - SECONDS                                  the same for a file that is read and sent over loopback
// kafka-load delay   HOST:PORT TOPIC COUNT                           p50 and p99 in microseconds from sending to receiving
// kafka-load wait    HOST:PORT TOPIC CONNECTIONS                     prints `ready`, and ends with its standard input
// kafka-load join    HOST:PORT GROUP MEMBERS                         seconds until all members have their assignment
#include <arpa/inet.h>
#include <endian.h>
#include <fcntl.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/resource.h>
#include <time.h>
#include <unistd.h>

static void fail(const char *what) {
  fprintf(stderr, "kafka-load: %s\n", what);
  exit(1);
}

static double now(void) {
  struct timespec time;
  clock_gettime(CLOCK_MONOTONIC, &time);
  return time.tv_sec + time.tv_nsec / 1e9;
}

// Requests

typedef struct {
  uint8_t *bytes;
  size_t count, capacity;
} Buffer;

static void put(Buffer *buffer, const void *bytes, size_t count) {
  if (buffer->count + count > buffer->capacity) {
    buffer->capacity = (buffer->count + count) * 2;
    buffer->bytes = realloc(buffer->bytes, buffer->capacity);
  }
  memcpy(buffer->bytes + buffer->count, bytes, count);
  buffer->count += count;
}

static void put8(Buffer *buffer, int8_t value) { put(buffer, &value, 1); }
static void put16(Buffer *buffer, int16_t value) { value = htobe16(value); put(buffer, &value, 2); }
static void put32(Buffer *buffer, int32_t value) { value = htobe32(value); put(buffer, &value, 4); }
static void put64(Buffer *buffer, int64_t value) { value = htobe64(value); put(buffer, &value, 8); }
static void put_text(Buffer *buffer, const char *text) {
  put16(buffer, strlen(text));
  put(buffer, text, strlen(text));
}
static void put_varint(Buffer *buffer, int64_t value) {
  uint64_t rest = ((uint64_t)value << 1) ^ (uint64_t)(value >> 63);
  for (; rest > 127; rest >>= 7) put8(buffer, (rest & 127) | 128);
  put8(buffer, rest);
}

static void begin(Buffer *buffer, int16_t call, int16_t version) {
  buffer->count = 0;
  put32(buffer, 0);
  put16(buffer, call);
  put16(buffer, version);
  put32(buffer, 7);
  put_text(buffer, "load");
}

static void end(Buffer *buffer) {
  int32_t length = htobe32(buffer->count - 4);
  memcpy(buffer->bytes, &length, 4);
}

static uint32_t crc32c(const uint8_t *bytes, size_t count) {
  static uint32_t table[256];
  if (!table[1])
    for (uint32_t i = 0; i < 256; i++) {
      uint32_t value = i;
      for (int bit = 0; bit < 8; bit++) value = value & 1 ? value >> 1 ^ 0x82f63b78 : value >> 1;
      table[i] = value;
    }
  uint32_t crc = ~0u;
  while (count--) crc = table[(crc ^ *bytes++) & 255] ^ crc >> 8;
  return ~crc;
}

// A batch with one record of `size` bytes.
static Buffer batch(int size) {
  Buffer record = {0}, all = {0};
  put8(&record, 0);
  put_varint(&record, 0);
  put_varint(&record, 0);
  put_varint(&record, -1);
  put_varint(&record, size);
  uint8_t *value = calloc(1, size);
  put(&record, value, size);
  free(value);
  put_varint(&record, 0);
  put64(&all, 0);
  put32(&all, 0);
  put32(&all, -1);
  put8(&all, 2);
  put32(&all, 0);
  put16(&all, 0);
  put32(&all, 0);
  put64(&all, 1700000000000);
  put64(&all, 1700000000000);
  put64(&all, -1);
  put16(&all, -1);
  put32(&all, -1);
  put32(&all, 1);
  put_varint(&all, record.count);
  put(&all, record.bytes, record.count);
  free(record.bytes);
  int32_t length = htobe32(all.count - 12), crc = htobe32(crc32c(all.bytes + 21, all.count - 21));
  memcpy(all.bytes + 8, &length, 4);
  memcpy(all.bytes + 17, &crc, 4);
  return all;
}

static Buffer produce(const char *topic, int size) {
  Buffer request = {0}, records = batch(size);
  begin(&request, 0, 3);
  put16(&request, -1);
  put16(&request, -1);
  put32(&request, 30000);
  put32(&request, 1);
  put_text(&request, topic);
  put32(&request, 1);
  put32(&request, 0);
  put32(&request, records.count);
  put(&request, records.bytes, records.count);
  free(records.bytes);
  end(&request);
  return request;
}

static void fetch(Buffer *request, const char *topic, int64_t offset, int wait) {
  begin(request, 1, 4);
  put32(request, -1);
  put32(request, wait);
  put32(request, 1);
  put32(request, 16 << 20);
  put8(request, 0);
  put32(request, 1);
  put_text(request, topic);
  put32(request, 1);
  put32(request, 0);
  put64(request, offset);
  put32(request, 16 << 20);
  end(request);
}

// Connections

static struct sockaddr_in address;

static void resolve(char *text) {
  char *port = strchr(text, ':');
  if (!port) fail("the address has no port");
  *port = 0;
  address.sin_family = AF_INET;
  address.sin_port = htons(atoi(port + 1));
  if (inet_pton(AF_INET, text, &address.sin_addr) != 1) fail("the host is not an IPv4 address");
}

static int dial(void) {
  int one = 1, connection = socket(AF_INET, SOCK_STREAM, 0);
  if (connection < 0 || connect(connection, (struct sockaddr *)&address, sizeof address)) fail("connecting failed");
  setsockopt(connection, IPPROTO_TCP, TCP_NODELAY, &one, sizeof one);
  return connection;
}

static void send_all(int connection, const Buffer *request) {
  for (size_t sent = 0; sent < request->count;) {
    ssize_t count = send(connection, request->bytes + sent, request->count - sent, MSG_NOSIGNAL);
    if (count <= 0) fail("sending failed");
    sent += count;
  }
}

// Receives a response, without its length.
static void receive(int connection, Buffer *response) {
  uint8_t head[4];
  if (recv(connection, head, 4, MSG_WAITALL) != 4) fail("the broker has closed a connection");
  size_t length = be32toh(*(uint32_t *)head);
  if (length > response->capacity) response->bytes = realloc(response->bytes, response->capacity = length);
  response->count = length;
  if (recv(connection, response->bytes, length, MSG_WAITALL) != (ssize_t)length) fail("a response ended early");
}

static int16_t read16(const uint8_t *bytes) { int16_t value; memcpy(&value, bytes, 2); return be16toh(value); }
static int32_t read32(const uint8_t *bytes) { int32_t value; memcpy(&value, bytes, 4); return be32toh(value); }
static int64_t read64(const uint8_t *bytes) { int64_t value; memcpy(&value, bytes, 8); return be64toh(value); }

static void check(int16_t error) {
  char text[64];
  if (!error) return;
  snprintf(text, sizeof text, "the broker responded with error %d", error);
  fail(text);
}

static void check_produced(const Buffer *response) {
  const uint8_t *topic = response->bytes + 8;
  check(read16(topic + 2 + read16(topic) + 4 + 4));
}

// The offset after the records of a response to `fetch`.
static int64_t fetched_to(const Buffer *response, int64_t offset) {
  const uint8_t *at = response->bytes + 12, *last = response->bytes + response->count;
  at += 2 + read16(at) + 4 + 4;
  check(read16(at));
  at += 2 + 8 + 8;
  int32_t aborted = read32(at);
  at += 4 + (aborted > 0 ? aborted * 16 : 0) + 4;
  while (last - at > 61) {
    offset = read64(at) + read32(at + 23) + 1;
    at += 12 + read32(at + 8);
  }
  return offset;
}

// Figures

static int compare(const void *left, const void *right) {
  double difference = *(const double *)left - *(const double *)right;
  return (difference > 0) - (difference < 0);
}

static void print_percentiles(double *seconds, size_t count) {
  qsort(seconds, count, sizeof *seconds, compare);
  printf(" %.0f %.0f\n", seconds[count / 2] * 1e6, seconds[count * 99 / 100] * 1e6);
}

// Measurements

static void measure_produce(const char *topic, int size, int connections, double duration) {
  Buffer request = produce(topic, size), response = {0};
  int events = epoll_create1(0), *sockets = malloc(connections * sizeof *sockets);
  double *sent = malloc(connections * sizeof *sent), *seconds = malloc(20000000 * sizeof *seconds);
  for (int i = 0; i < connections; i++) {
    sockets[i] = dial();
    struct epoll_event event = {.events = EPOLLIN, .data.u32 = i};
    epoll_ctl(events, EPOLL_CTL_ADD, sockets[i], &event);
  }
  double start = now(), time = start;
  for (int i = 0; i < connections; i++) {
    sent[i] = now();
    send_all(sockets[i], &request);
  }
  size_t count = 0;
  while (time < start + duration && count < 20000000) {
    struct epoll_event ready[256];
    int number = epoll_wait(events, ready, 256, 10000);
    if (number <= 0) fail("no response for 10 s");
    for (int i = 0; i < number; i++) {
      int index = ready[i].data.u32;
      receive(sockets[index], &response);
      check_produced(&response);
      time = now();
      seconds[count++] = time - sent[index];
      sent[index] = time;
      send_all(sockets[index], &request);
    }
  }
  printf("%.0f", count / (time - start));
  print_percentiles(seconds, count);
}

static void measure_consume(const char *topic, double duration) {
  Buffer request = {0}, response = {0};
  int connection = dial();
  double start = now(), bytes = 0;
  int64_t offset = 0;
  while (now() < start + duration) {
    fetch(&request, topic, offset, 0);
    send_all(connection, &request);
    receive(connection, &response);
    int64_t next = fetched_to(&response, offset);
    // Begins again at the end.
    offset = next == offset ? 0 : next;
    bytes += response.count;
  }
  printf("%.0f\n", bytes / (now() - start));
}

static void measure_copy(const char *path, double duration) {
  int one = 1, listener = socket(AF_INET, SOCK_STREAM, 0);
  socklen_t length = sizeof address;
  address = (struct sockaddr_in){.sin_family = AF_INET, .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
  if (bind(listener, (struct sockaddr *)&address, sizeof address) || listen(listener, 1)) fail("listening failed");
  getsockname(listener, (struct sockaddr *)&address, &length);
  size_t size = 1 << 20;
  uint8_t *block = malloc(size);
  if (!fork()) {
    int connection = accept(listener, NULL, NULL), file = open(path, O_RDONLY);
    setsockopt(connection, IPPROTO_TCP, TCP_NODELAY, &one, sizeof one);
    if (file < 0) fail("the file cannot be read");
    for (off_t offset = 0;;) {
      ssize_t count = pread(file, block, size, offset);
      Buffer part = {block, count, size};
      offset = count > 0 ? offset + count : 0;
      if (count > 0 && send(connection, part.bytes, part.count, MSG_NOSIGNAL) < 0) _exit(0);
    }
  }
  int connection = dial();
  double start = now(), bytes = 0;
  while (now() < start + duration) bytes += recv(connection, block, size, 0);
  printf("%.0f\n", bytes / (now() - start));
}

static void measure_delay(const char *topic, int count) {
  Buffer record = produce(topic, 100), request = {0}, response = {0};
  int producer = dial(), consumer = dial();
  int64_t offset = 0, next;
  do {
    fetch(&request, topic, offset, 0);
    send_all(consumer, &request);
    receive(consumer, &response);
    next = offset;
    offset = fetched_to(&response, offset);
  } while (offset != next);
  double *seconds = malloc(count * sizeof *seconds);
  for (int i = 0; i < count; i++) {
    fetch(&request, topic, offset, 10000);
    send_all(consumer, &request);
    usleep(1000);
    double start = now();
    send_all(producer, &record);
    receive(consumer, &response);
    seconds[i] = now() - start;
    offset = fetched_to(&response, offset);
    receive(producer, &response);
    check_produced(&response);
  }
  printf("%d", count);
  print_percentiles(seconds, count);
}

static void wait_for_records(const char *topic, int connections) {
  Buffer request = {0};
  fetch(&request, topic, 0, 600000);
  for (int i = 0; i < connections; i++) send_all(dial(), &request);
  puts("ready");
  fflush(stdout);
  getchar();
}

static void measure_join(const char *group, int members) {
  Buffer request = {0}, response = {0};
  int *sockets = malloc(members * sizeof *sockets);
  for (int i = 0; i < members; i++) sockets[i] = dial();
  double start = now();
  begin(&request, 11, 2);
  put_text(&request, group);
  put32(&request, 45000);
  put32(&request, 60000);
  put_text(&request, "");
  put_text(&request, "consumer");
  put32(&request, 1);
  put_text(&request, "range");
  put32(&request, 4);
  put32(&request, 0);
  end(&request);
  for (int i = 0; i < members; i++) send_all(sockets[i], &request);
  for (int i = 0; i < members; i++) {
    receive(sockets[i], &response);
    const uint8_t *at = response.bytes + 8;
    check(read16(at));
    int32_t generation = read32(at + 2);
    at += 6;
    at += 2 + read16(at);
    const uint8_t *leader = at, *member = at + 2 + read16(at), *list = member + 2 + read16(member);
    int leads = read16(leader) == read16(member) && !memcmp(leader + 2, member + 2, read16(leader));
    begin(&request, 14, 1);
    put_text(&request, group);
    put32(&request, generation);
    put(&request, member, 2 + read16(member));
    int32_t count = leads ? read32(list) : 0;
    put32(&request, count);
    for (list += 4; count > 0; count--) {
      put(&request, list, 2 + read16(list));
      put32(&request, 4);
      put32(&request, 0);
      list += 2 + read16(list);
      list += 4 + read32(list);
    }
    end(&request);
    send_all(sockets[i], &request);
  }
  for (int i = 0; i < members; i++) {
    receive(sockets[i], &response);
    check(read16(response.bytes + 8));
  }
  printf("%.3f\n", now() - start);
}

int main(int count, char **words) {
  if (count < 5) fail("the arguments are at the beginning of kafka.c");
  struct rlimit files;
  getrlimit(RLIMIT_NOFILE, &files);
  files.rlim_cur = files.rlim_max;
  setrlimit(RLIMIT_NOFILE, &files);
  if (!strcmp(words[1], "copy")) {
    measure_copy(words[2], atof(words[4]));
    return 0;
  }
  resolve(words[2]);
  if (!strcmp(words[1], "produce") && count == 7)
    measure_produce(words[3], atoi(words[4]), atoi(words[5]), atof(words[6]));
  else if (!strcmp(words[1], "consume")) measure_consume(words[3], atof(words[4]));
  else if (!strcmp(words[1], "delay")) measure_delay(words[3], atoi(words[4]));
  else if (!strcmp(words[1], "wait")) wait_for_records(words[3], atoi(words[4]));
  else if (!strcmp(words[1], "join")) measure_join(words[3], atoi(words[4]));
  else fail("unknown measurement");
}
