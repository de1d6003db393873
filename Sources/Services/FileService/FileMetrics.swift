import Chunks
public import Observability
import Runtime
import Synchronization

/// The counters of a file service.
final class FileCounters: Sendable {
  let writtenBytes = Atomic(0)
  let readBytes = Atomic(0)
  let cacheHits = Atomic(0)
  let degradedReads = Atomic(0)
  let degradedWrites = Atomic(0)
  let repairedStripes = Atomic(0)
  let scrubbedBytes = Atomic(0)
  /// As of the scrubber's last pass.
  let degradedStripes = Atomic(0)
  let lostStripes = Atomic(0)
}

extension FileService {
  public func addMetrics(to registry: MetricRegistry) {
    func value(_ read: @escaping @Sendable (FileService) -> Int) -> @Sendable () -> Double? {
      { [weak self] in self.map { Double(read($0)) } }
    }
    func byDisk(_ read: @escaping @Sendable (DiskInfo) -> UInt64)
      -> @Sendable () -> [(labels: [String], value: Double)]
    {
      { [chunks] in chunks.disks.map { ([$0.id], Double(read($0))) } }
    }
    registry.counter(
      "varve_files_written_bytes_total", help: "Content written to chunks.",
      read: value { $0.counters.writtenBytes.load(ordering: .relaxed) })
    registry.counter(
      "varve_files_read_bytes_total", help: "Content read from chunks.",
      read: value { $0.counters.readBytes.load(ordering: .relaxed) })
    registry.counter(
      "varve_files_cache_hits_total", help: "Reads of a cached stripe.",
      read: value { $0.counters.cacheHits.load(ordering: .relaxed) })
    registry.counter(
      "varve_files_degraded_reads_total", help: "Stripes reconstructed for a read.",
      read: value { $0.counters.degradedReads.load(ordering: .relaxed) })
    registry.counter(
      "varve_files_degraded_writes_total", help: "Stripes written with too little parity.",
      read: value { $0.counters.degradedWrites.load(ordering: .relaxed) })
    registry.counter(
      "varve_files_repaired_stripes_total", help: "Stripes repaired.",
      read: value { $0.counters.repairedStripes.load(ordering: .relaxed) })
    registry.counter(
      "varve_files_scrubbed_bytes_total", help: "Chunks read by the scrubber.",
      read: value { $0.counters.scrubbedBytes.load(ordering: .relaxed) })
    registry.counter(
      "varve_files_sync_failures_total", help: "Syncs after which content may be lost.",
      read: value { $0.chunks.syncFailures })
    registry.gauge(
      "varve_files_degraded_stripes", help: "Stripes with missing chunks in the last scrub.",
      read: value { $0.counters.degradedStripes.load(ordering: .relaxed) })
    registry.gauge(
      "varve_files_lost_stripes", help: "Stripes that could not be read in the last scrub.",
      read: value { $0.counters.lostStripes.load(ordering: .relaxed) })
    registry.gauge(
      "varve_files_repair_queue_stripes", help: "Stripes that wait for repair.",
      read: value { $0.repairs.count })
    registry.gauge(
      "varve_files_open", help: "Open files.", read: value { $0.state.withLock { $0.files.count } })
    registry.gauge(
      "varve_files_buffered_bytes", help: "Written content in memory.",
      read: value { $0.buffered.load(ordering: .relaxed) })
    registry.gauge(
      "varve_files_disk_online", help: "1 if the disk is online.", labels: ["disk"],
      read: byDisk { $0.state == .online ? 1 : 0 })
    registry.gauge(
      "varve_files_disk_size_bytes", help: "Size of the disk.", labels: ["disk"],
      read: byDisk { $0.totalBytes })
    registry.gauge(
      "varve_files_disk_free_bytes", help: "Free space of the disk.", labels: ["disk"],
      read: byDisk { $0.availableBytes })
  }
}
