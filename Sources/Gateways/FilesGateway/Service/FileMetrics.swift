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
    typealias Reading = @Sendable (FileService) -> Int
    func counter(_ name: String, _ help: String, _ read: @escaping Reading) {
      registry.counter("varve_files_\(name)_total", help: help) { [weak self] in self.map { Double(read($0)) }
      }
    }
    func gauge(_ name: String, _ help: String, _ read: @escaping Reading) {
      registry.gauge("varve_files_\(name)", help: help) { [weak self] in self.map { Double(read($0)) } }
    }
    func diskGauge(_ name: String, _ help: String, _ read: @escaping @Sendable (DiskInfo) -> UInt64) {
      registry.gauge("varve_files_disk_\(name)", help: help, labels: ["disk"]) { [chunks] in
        chunks.disks.map { ([$0.id], Double(read($0))) }
      }
    }
    counter("written_bytes", "Content written to chunks.") {
      $0.counters.writtenBytes.load(ordering: .relaxed)
    }
    counter("read_bytes", "Content read from chunks.") { $0.counters.readBytes.load(ordering: .relaxed) }
    counter("cache_hits", "Reads of a cached stripe.") { $0.counters.cacheHits.load(ordering: .relaxed) }
    counter("degraded_reads", "Stripes reconstructed for a read.") {
      $0.counters.degradedReads.load(ordering: .relaxed)
    }
    counter("degraded_writes", "Stripes written with less parity than their policy has.") {
      $0.counters.degradedWrites.load(ordering: .relaxed)
    }
    counter("repaired_stripes", "Stripes repaired.") { $0.counters.repairedStripes.load(ordering: .relaxed) }
    counter("scrubbed_bytes", "Chunks read by the scrubber.") {
      $0.counters.scrubbedBytes.load(ordering: .relaxed)
    }
    counter("sync_failures", "Syncs in which more disks failed than there is parity.") {
      $0.chunks.syncFailures
    }
    gauge("degraded_stripes", "Stripes with missing chunks in the last scrub.") {
      $0.counters.degradedStripes.load(ordering: .relaxed)
    }
    gauge("lost_stripes", "Stripes that could not be read in the last scrub.") {
      $0.counters.lostStripes.load(ordering: .relaxed)
    }
    gauge("repair_queue_stripes", "Stripes that wait for repair.") { $0.repairs.count }
    gauge("open", "Open files.") { $0.state.withLock { $0.files.count } }
    gauge("buffered_bytes", "Written content in memory.") { $0.buffered.load(ordering: .relaxed) }
    diskGauge("online", "1 if the disk is online.") { $0.state == .online ? 1 : 0 }
    diskGauge("size_bytes", "Size of the disk.") { $0.totalBytes }
    diskGauge("free_bytes", "Free space of the disk.") { $0.availableBytes }
  }
}
