// The extensions of glibc's allocator, which Swift's module Glibc lacks.
#pragma once
#include <malloc.h>

// Swift cannot tell the function mallinfo2 from the initializer of its result.
static inline size_t cmalloc_used_bytes(void) {
  struct mallinfo2 info = mallinfo2();
  return info.uordblks + info.hblkhd;
}
