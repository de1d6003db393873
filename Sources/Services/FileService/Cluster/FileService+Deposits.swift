package import Chunks
package import Core
import Disk
package import FileInterface
package import Namespace
import Observability
import Runtime
import Synchronization

/// The leader's view of the content of a `Deposit`, which may be on another node.
package protocol DepositedContent: Sendable {
  var count: Int { get }

  /// Makes the deposit's node write the stripe that begins at `start`, and returns the stripe's checksum.
  func store(from start: Int, at location: StripeLocation) async throws -> UInt32
  func fetch(_ range: Range<Int>) async throws(FileOperationError) -> ByteBuffer
}

extension LocalFileOperations {
  private static let fetchedBytesMaximum = 1 << 20

  /// Writes a deposit to a file. The deposit's node stores the whole stripes that extend the file. The leader
  /// fetches the rest and writes it as usual.
  package func write(deposited content: some DepositedContent, to handle: FileHandle, at offset: UInt64)
    async throws(FileOperationError)
  {
    let found = try writable(handle)
    if found.mode.contains(.append) { throw FileOperationError(.invalid, "a deposit needs an offset") }
    let (end, overflow) = offset.addingReportingOverflow(UInt64(content.count))
    if overflow || end > service.configuration.fileBytesMaximum { throw FileOperationError(.fileTooBig) }
    func copy(_ range: Range<Int>) async throws(FileOperationError) {
      for start in stride(from: range.lowerBound, to: range.upperBound, by: Self.fetchedBytesMaximum) {
        let bytes = try await content.fetch(start..<min(start + Self.fetchedBytesMaximum, range.upperBound))
        try await write(bytes, to: handle, at: offset + UInt64(start))
      }
    }
    let stripeBytes = UInt64(found.file.coding.stripeBytes)
    let head = min(content.count, Int((stripeBytes - offset % stripeBytes) % stripeBytes))
    try await copy(0..<head)
    try await service.dropPrivileges(of: found.file, byRoot: found.isRoot)
    let stored = try await service.appendStripes(
      of: content, from: head, to: found.file, at: offset + UInt64(head))
    if stored > 0 { publish(.inode(found.file.inode)) }
    try await copy(head + stored..<content.count)
  }
}

extension FileService {
  /// Appends whole stripes of a deposit to a file. Returns the number of bytes before the first stripe that
  /// failed.
  fileprivate func appendStripes(
    of content: some DepositedContent, from start: Int, to file: OpenFile, at offset: UInt64
  )
    async throws(FileOperationError) -> Int
  {
    // The search for orphans takes this mutex too, so it cannot remove new chunks that the buffer does not
    // know yet.
    await file.mutex.lock()
    defer { file.mutex.unlock() }
    if file.isClosed { throw FileOperationError(.stale) }
    try space.requireSpaceInLog(for: file)
    try await refreshPolicy(of: file)
    if file.withBuffer({ $0.uncommittedStripes }) >= Self.stripesPerEvent { try await commitLocked(file) }
    let stripeBytes = Int(file.withBuffer { $0.beginChange() })
    guard stripeBytes > MemoryBudget.smallMessageBytes, offset.isMultiple(of: UInt64(stripeBytes)),
      offset >= file.attributes.size
    else { return 0 }
    let planned = try await newStripes((content.count - start) / stripeBytes, of: file, at: offset)
    // A cancellation would keep the chunks of a failed attempt from being removed.
    let stripes = try await (EventLoop.current ?? group.next()).runUncancelled {
      [self] () throws(FileOperationError) in
      try await map(planned) { [self] new -> UnsyncedStripe? in
        do {
          return try await chunks.write(new) {
            try await content.store(from: start + Int(new.offset - offset), at: $0)
          }
        } catch {
          logger.debug("storing a deposit failed", ["cause": .error(error)])
          return nil
        }
      }
    }
    let kept = stripes.prefix { $0 != nil }.compactMap(\.self)
    let now = clock.now()
    if !kept.isEmpty { file.noteWriter() }
    file.state.withLock { state in
      for written in kept {
        state.buffer.append(FileStripe(written.stripe), time: now)
        state.unsynced[written.stripe.index] = written
      }
    }
    garbage.add(stripes.dropFirst(kept.count).compactMap { $0?.stripe })
    counters.writtenBytes.add(kept.count * stripeBytes, ordering: .relaxed)
    return kept.count * stripeBytes
  }

  private func newStripes(_ count: Int, of file: OpenFile, at offset: UInt64) async throws(FileOperationError)
    -> [NewStripe]
  {
    let sharesStripes = try await isCopy(file)
    let attributes = file.attributes
    let coding = file.coding
    let bytes = UInt64(coding.stripeBytes)
    return (0..<UInt64(count)).map { number in
      let start = offset + number * bytes
      let description = FileDescription(
        fileBytes: start + bytes, owner: attributes.ownerInChunks, modified: clock.now(), stripeBytes: bytes,
        storedBytes: start == 0 ? nil : attributes.storedBytes + (number + 1) * bytes,
        sharesStripes: sharesStripes)
      return NewStripe(
        fileID: file.fileID, folder: file.folder, index: start / bytes,
        version: stripeIO.newVersion(after: 0),
        offset: start,
        coding: coding, description: description)
    }
  }
}
