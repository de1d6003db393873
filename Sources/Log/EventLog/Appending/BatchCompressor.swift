/// Completes the batches of an arena: compresses them if configured and useful, and sets lengths and
/// checksums. It reuses its buffers and is confined to the writer thread.
struct BatchCompressor: ~Copyable {
  private var context: CompressionContext?
  private var output: UnsafeMutableRawBufferPointer?

  deinit { output?.deallocate() }

  /// Consecutive batches in memory of the arena or the compressor.
  struct Sealed {
    let batches: ContiguousArray<RecordBatchHeader>
    let memory: UnsafeRawPointer

    func bytes(of run: Range<Int>) -> UnsafeRawBufferPointer {
      let start = batches[..<run.lowerBound].reduce(0) { $0 + $1.totalBytes }
      let count = batches[run].reduce(0) { $0 + $1.totalBytes }
      return UnsafeRawBufferPointer(start: memory + start, count: count)
    }
  }

  mutating func seal(_ arena: inout BatchArena, compression: Compression) -> Sealed {
    if compression == .none { return sealInPlace(&arena) }
    let header = RecordBatchHeader.byteCount
    let bound = arena.drafts.reduce(0) {
      $0 + header + max($1.recordBytes, BatchFinalizer.bound(compression, recordBytes: $1.recordBytes))
    }
    let start = reserveBytes(bound)
    let context = makeContext()
    var batches: ContiguousArray<RecordBatchHeader> = []
    var target = start
    for draft in arena.drafts {
      var sealed = draft.header
      if draft.isEncoded {
        target.copyMemory(from: arena.memory + draft.start, byteCount: sealed.totalBytes)
        batches.append(sealed)
        target += sealed.totalBytes
        continue
      }
      let records = UnsafeRawBufferPointer(
        start: arena.memory + draft.start + header, count: draft.recordBytes)
      let body = UnsafeMutableRawBufferPointer(
        start: target + header, count: BatchFinalizer.bound(compression, recordBytes: draft.recordBytes))
      let bytes: Int
      if let compressed = compress(compression, records, into: body, context) {
        sealed.attributes.compression = compression
        bytes = compressed
      } else {
        (target + header).copyMemory(from: arena.memory + draft.start + header, byteCount: draft.recordBytes)
        bytes = draft.recordBytes
      }
      BatchFinalizer.seal(&sealed, recordBytes: bytes, at: target)
      batches.append(sealed)
      target += header + bytes
    }
    return Sealed(batches: batches, memory: UnsafeRawPointer(start))
  }

  /// Returns the compressed size; nil if compression fails or does not make the records smaller.
  private func compress(
    _ compression: Compression, _ records: UnsafeRawBufferPointer, into body: UnsafeMutableRawBufferPointer,
    _ context: CompressionContext
  ) -> Int? {
    do throws(RecordError) {
      return try BatchFinalizer.compress(compression, records: records, into: body, context: context)
    } catch {
      // Compression is optional: the records are stored uncompressed.
      return nil
    }
  }

  private func sealInPlace(_ arena: inout BatchArena) -> Sealed {
    var batches: ContiguousArray<RecordBatchHeader> = []
    batches.reserveCapacity(arena.drafts.count)
    for draft in arena.drafts {
      var sealed = draft.header
      if !draft.isEncoded {
        BatchFinalizer.seal(&sealed, recordBytes: draft.recordBytes, at: arena.memory + draft.start)
      }
      batches.append(sealed)
    }
    return Sealed(batches: batches, memory: UnsafeRawPointer(arena.memory))
  }

  private mutating func reserveBytes(_ bytes: Int) -> UnsafeMutableRawPointer {
    if let output, output.count >= bytes, let base = output.baseAddress { return base }
    output?.deallocate()
    let newOutput = UnsafeMutableRawBufferPointer.allocate(byteCount: max(bytes, 64 << 10), alignment: 64)
    output = newOutput
    guard let base = newOutput.baseAddress else { preconditionFailure("memory was allocated") }
    return base
  }

  private mutating func makeContext() -> CompressionContext {
    if let context { return context }
    let newContext = CompressionContext()
    context = newContext
    return newContext
  }
}
