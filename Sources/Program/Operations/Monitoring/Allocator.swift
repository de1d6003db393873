import CMalloc
import Glibc
import Runtime

/// Keeps the memory of a process from growing for hours under a steady load.
///
/// glibc gives each thread an arena, up to eight for each core, and keeps freed memory in the arena that it came from. Each burst of
/// work runs on other threads of a pool, so without these measures every arena would become as large as the largest burst.
package enum Allocator {
  /// Allows an arena for each event loop. Call it before any thread starts.
  package static func limitArenas() {
    if let tunables = getenv("GLIBC_TUNABLES"), strstr(tunables, "glibc.malloc.arena_max") != nil { return }
    mallopt(M_ARENA_MAX, Int32(EventLoopGroup.coreCount))
  }

  /// Lets the buffers of large reads be used again. Otherwise glibc returns their pages to the kernel, and each read pays for page faults.
  package static func keepLargeBuffers() {
    mallopt(M_MMAP_THRESHOLD, 4 << 20)
    mallopt(M_TRIM_THRESHOLD, 32 << 20)
  }

  /// The bytes that are allocated and not yet freed. Counting them locks each arena in turn.
  static var usedBytes: Int { cmalloc_used_bytes() }

  /// Returns free pages to the system. It blocks, and leaves a few megabytes at the end of each arena.
  static func releaseFreeMemory() { malloc_trim(0) }
}
