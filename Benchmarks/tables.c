// The fastest way to the rows of tables.py: upserts into SQLite, with Varve's settings and with values that are ready.
// Usage: tables FILE CREATE UPSERT EVENTS KEYS EVENTS-PER-TRANSACTION. Prints the seconds.
#include <sqlite3.h>
#include <stdio.h>
#include <stdlib.h>
#include <time.h>

static sqlite3 *database;

static void check(int code) {
  if (code == SQLITE_OK || code == SQLITE_DONE) return;
  fprintf(stderr, "%s\n", sqlite3_errmsg(database));
  exit(1);
}

static void run(const char *sql) { check(sqlite3_exec(database, sql, NULL, NULL, NULL)); }

static double now(void) {
  struct timespec time;
  clock_gettime(CLOCK_MONOTONIC, &time);
  return time.tv_sec + time.tv_nsec / 1e9;
}

int main(int count, char **arguments) {
  if (count != 7) return 64;
  long events = atol(arguments[4]), keys = atol(arguments[5]), batch = atol(arguments[6]);
  struct { char id[24], customer[24]; } *orders = calloc(keys, sizeof *orders);
  if (!orders) return 71;
  for (long key = 0; key < keys; key++) {
    sprintf(orders[key].id, "o-%08ld", key);
    sprintf(orders[key].customer, "customer %ld", key % 1000);
  }
  sqlite3_config(SQLITE_CONFIG_MEMSTATUS, 0);
  check(sqlite3_open_v2(arguments[1], &database, SQLITE_OPEN_READWRITE | SQLITE_OPEN_CREATE | SQLITE_OPEN_NOMUTEX, NULL));
  run(arguments[2]);
  sqlite3_stmt *upsert;
  check(sqlite3_prepare_v2(database, arguments[3], -1, &upsert, NULL));

  double began = now();
  run("begin");
  for (long event = 0; event < events; event++) {
    sqlite3_bind_text(upsert, 1, orders[event % keys].id, -1, SQLITE_STATIC);
    sqlite3_bind_text(upsert, 2, orders[event % keys].customer, -1, SQLITE_STATIC);
    sqlite3_bind_int64(upsert, 3, event % 99991);
    sqlite3_bind_text(upsert, 4, "placed", -1, SQLITE_STATIC);
    sqlite3_bind_int64(upsert, 5, event);
    check(sqlite3_step(upsert));
    sqlite3_reset(upsert);
    if ((event + 1) % batch == 0) run("commit; begin");
  }
  run("commit");
  printf("%f\n", now() - began);
  sqlite3_finalize(upsert);
  check(sqlite3_close(database));
}
