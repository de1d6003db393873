package import Core
package import EventLog
package import Namespace
import Projections

/// The versions of stripes that repeat the content of earlier versions, according to the log.
///
/// Encoding a stripe again, or merging its patches, gives the same bytes a new version. Only the log can show that two versions are
/// equal. A checksum cannot, because all pages that end with their own CRC have the same CRC.
package struct StripeLineage: Sendable {
  /// A version of a stripe. Versions come from one rising clock, so two files do not share a version by chance.
  private struct Version: Hashable {
    let index, version: UInt64

    init(_ stripe: FileStripe) {
      index = stripe.index
      version = stripe.version
    }
  }

  private var sources: [Version: [FileStripe]] = [:]
  /// The current patches of each stripe whose own write has been seen, by inode and by the index of the stripe.
  private var patches: [UInt64: [UInt64: [UInt64: FileStripe]]] = [:]

  package init() {}

  /// Reads all events that the partition of the file system has.
  package init(reading partition: Partition) async throws {
    let extent = partition.extent()
    var next = extent.first.value
    while next < extent.end.value {
      let page = try await NamespaceEvent.page(of: partition, in: next..<extent.end.value)
      for (_, event) in page.events { apply(event) }
      next = page.next
    }
  }

  package mutating func apply(_ event: NamespaceEvent) {
    switch event {
    case .stripesMoved(let event):
      for (new, old) in zip(event.stripes, event.replaced) {
        sources[Version(FileStripe(stored: new))] = [FileStripe(stored: old)]
      }
    case .written(let event): apply(event)
    case .removed(let event): for inode in event.inodes { patches[inode] = nil }
    default: break
    }
  }

  private mutating func apply(_ event: Varve_Files_V1_ContentWritten) {
    let written = event.stripes.map(FileStripe.init(stored:))
    var file = patches.removeValue(forKey: event.inode) ?? [:]
    if event.isMerge, let merged = written.first, let base = event.replaced.first,
      let layers = file[merged.index]
    {
      sources[Version(merged)] = [FileStripe(stored: base)] + layers.values
    }
    if event.hasRemovedFrom { file = file.filter { $0.key < event.removedFrom } }
    for index in event.removed {
      if StripeIndex.isPatch(index) {
        file[StripeIndex.base(of: index)]?[index] = nil
      } else {
        file[index] = nil
      }
    }
    for stripe in written where !stripe.isPatch { file[stripe.index] = [:] }
    for patch in written where patch.isPatch { file[patch.base]?[patch.index] = patch }
    patches[event.inode] = file
  }

  /// Returns the content of a version of a stripe; nil if neither that version nor all of its sources are stored.
  ///
  /// - Parameters:
  ///   - file: the ID of the file that has written the stripe.
  ///   - stored: returns the content of exactly one version, or nil.
  package func content(
    of stripe: FileStripe, in file: UUID, stored: (UUID, FileStripe) async throws -> ByteBuffer?
  ) async throws -> ByteBuffer? {
    if let content = try await stored(file, stripe) { return content }
    guard let layers = sources[Version(stripe)] else { return nil }
    var bytes = [UInt8](repeating: 0, count: stripe.contentBytes)
    for layer in layers {
      let start = StripeIndex.start(of: layer.index) - StripeIndex.start(of: stripe.index)
      guard Version(layer) != Version(stripe), start >= 0, start <= bytes.count,
        let part = try await content(of: layer, in: layer.origin?.fileID ?? file, stored: stored)
      else { return nil }
      let count = min(part.count, bytes.count - start)
      bytes.replaceSubrange(start..<start + count, with: [UInt8](part.slice(from: 0, count: count)))
    }
    let content = ByteBuffer(bytes)
    return CRC32.checksum(of: content.readable) == stripe.checksum ? content : nil
  }
}
