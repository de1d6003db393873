// SQLite: the embedded database for read models.
#pragma once
#define SQLITE_ENABLE_PREUPDATE_HOOK
#include <sqlite3.h>
#include <stddef.h>

// Destructor constants of bound values: macros with casts, which Swift does not import.
static inline sqlite3_destructor_type csqlite_static(void) { return SQLITE_STATIC; }
static inline sqlite3_destructor_type csqlite_transient(void) { return SQLITE_TRANSIENT; }

// Sets a boolean option of a connection. sqlite3_db_config is variadic, which Swift cannot call.
static inline int csqlite_set(sqlite3 *database, int option, int value) {
  return sqlite3_db_config(database, option, value, (int *)0);
}

// Disables SQLite's memory statistics for the process: their lock is taken by every allocation. Call it
// before the first connection; later calls have no effect.
static inline int csqlite_uncount_memory(void) { return sqlite3_config(SQLITE_CONFIG_MEMSTATUS, 0); }

// memmem, which the C library declares only with _GNU_SOURCE.
const void *csqlite_find(const void *text, size_t text_bytes, const void *part, size_t part_bytes) __asm__("memmem");

// The memory that SQLite may allocate for one statement; SQLite's own limit applies to the whole process.
typedef struct {
  long bytes;
  // Returns further bytes, at least as many as are missing, or 0 to refuse the allocation.
  long (*extend)(void *context, long missing);
  void *context;
} csqlite_budget;

// The variables are weak, so that all object files share them.
__attribute__((weak)) __thread csqlite_budget *csqlite_current_budget = 0;
__attribute__((weak)) sqlite3_mem_methods csqlite_allocator = {0};

// Sets the budget for the allocations of this thread, or NULL for no limit.
static inline void csqlite_use_budget(csqlite_budget *budget) { csqlite_current_budget = budget; }

static inline int csqlite_affords(csqlite_budget *budget, long bytes) {
  if (bytes > budget->bytes) budget->bytes += budget->extend(budget->context, bytes - budget->bytes);
  return bytes <= budget->bytes;
}

static inline void *csqlite_malloc(int bytes) {
  csqlite_budget *budget = csqlite_current_budget;
  if (budget && !csqlite_affords(budget, bytes)) return 0;
  void *memory = csqlite_allocator.xMalloc(bytes);
  if (memory && budget) budget->bytes -= csqlite_allocator.xSize(memory);
  return memory;
}

static inline void *csqlite_realloc(void *old, int bytes) {
  csqlite_budget *budget = csqlite_current_budget;
  int old_bytes = csqlite_allocator.xSize(old);
  if (budget && !csqlite_affords(budget, bytes - old_bytes)) return 0;
  void *memory = csqlite_allocator.xRealloc(old, bytes);
  if (memory && budget) budget->bytes -= csqlite_allocator.xSize(memory) - old_bytes;
  return memory;
}

static inline void csqlite_free(void *memory) {
  if (csqlite_current_budget) csqlite_current_budget->bytes += csqlite_allocator.xSize(memory);
  csqlite_allocator.xFree(memory);
}

// Makes SQLite observe the budgets. Call it once, before the first connection.
static inline int csqlite_install_budgets(void) {
  int code = sqlite3_config(SQLITE_CONFIG_GETMALLOC, &csqlite_allocator);
  if (code != SQLITE_OK) return code;
  sqlite3_mem_methods methods = csqlite_allocator;
  methods.xMalloc = csqlite_malloc;
  methods.xRealloc = csqlite_realloc;
  methods.xFree = csqlite_free;
  return sqlite3_config(SQLITE_CONFIG_MALLOC, &methods);
}
