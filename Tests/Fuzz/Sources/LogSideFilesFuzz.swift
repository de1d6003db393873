import Core
import EventLog

/// The files beside a segment: the first byte says which. What is taken is written again as it was.
let logSideFilesFuzz = FuzzTarget(name: "log-side-files") { bytes in
  guard let kind = bytes.first else { return }
  let content = ByteBuffer(copying: UnsafeRawBufferPointer(rebasing: bytes.dropFirst()))
  checkWriteAheadEntry(content)
  do throws(RecordError) {
    switch kind % 12 {
    case 0: try checkIndexes(content)
    case 1:
      let text = ByteBuffer(try LeaderEpochCheckpoint.parse(content.readable).text)
      law(text.count - content.count <= 1, "the epochs were written longer")
      law(text.slice(from: 0, count: content.count) == content, "the epochs were written otherwise")
    case 2:
      let text = ByteBuffer(try PartitionMetadata.parse(content.readable).text)
      law(content.count - text.count <= 1, "the topic id was written shorter")
      law(content.slice(from: 0, count: text.count) == text, "the topic id was written otherwise")
    case 3: try checkSnapshot(content)
    case 4: try checkSnapshot(withRightChecksum(content))
    case 5: try checkControlRecord(content)
    case 7:
      let version = PartitionManifest.version(in: content)
      guard let manifest = PartitionManifest(parsing: content) else { return }
      guard let version else { preconditionFailure("a valid manifest has a version") }
      law(ByteBuffer(manifest.text(version: version)) == content, "the manifest was written otherwise")
    case 8: checkReplica(content)
    case 9: checkReplica(withChecksumLine(content))
    case 10:
      guard let reset = PartitionReset(parsing: content) else { return }
      law(reset.start >= 0 && reset.purgedEnd >= 0, "a reset has a negative offset")
      law(PartitionReset(parsing: ByteBuffer(reset.text)) == reset, "the reset was read otherwise")
    case 11:
      var table = MomentTable()
      try table.apply(content)
      law(table.moment(at: 1000, now: 2000)?.time ?? 0 <= 1000, "a cut is later than its moment")
    default: checkName(String(decoding: bytes.dropFirst(), as: UTF8.self))
    }
  } catch {
    law(!error.description.isEmpty, "an error without words")
  }
}

private func checkIndexes(_ content: ByteBuffer) throws(RecordError) {
  var written = ByteBuffer(Array(repeating: 0, count: 20))
  let (offsets, times) = try content.withReadableBytes { bytes throws(RecordError) in
    (
      try OffsetIndexEntry(parsing: bytes),
      try TimeIndexEntry(parsing: UnsafeRawBufferPointer(rebasing: bytes.dropFirst(8)))
    )
  }
  written.withMutableReadableBytes { bytes in
    guard let memory = bytes.baseAddress else { return }
    offsets.store(to: memory)
    times.store(to: memory + 8)
  }
  law(written == content.slice(from: 0, count: 20), "an index row was written otherwise")
}

private func checkSnapshot(_ content: ByteBuffer) throws(RecordError) {
  let snapshot = try ProducerSnapshot.parse(content.readable)
  law(snapshot.encoded() == content, "the producers were written otherwise")
}

private func withRightChecksum(_ content: ByteBuffer) -> ByteBuffer {
  if content.count < 6 { return content }
  let body = content.slice(from: 6, count: content.count - 6)
  var whole = content.slice(from: 0, count: 2)
  whole.append(bigEndian: CRC32C.checksum(of: body.readable))
  whole.append(body)
  return whole
}

private func checkReplica(_ content: ByteBuffer) {
  _ = Fingerprints(parsing: content, owner: 0)
  _ = StandingMark(parsing: content, withChecksum: true)
  if let epochs = LogEpochs(parsing: content) {
    law(ByteBuffer(epochs.text) == content, "the epochs were written otherwise")
  }
  guard let record = ReplicaRecord(parsing: content) else { return }
  law(record.epoch >= 0 && record.applied >= 0, "a replica has a negative epoch or offset")
  law(ByteBuffer(record.text) == content, "the replica was written otherwise")
}

private func checkWriteAheadEntry(_ content: ByteBuffer) {
  var entry = ByteBuffer()
  entry.append(bigEndian: UInt64.max)
  entry.append(bigEndian: CRC32C.checksum(of: content.readable))
  entry.append(content)
  let length = entry.withReadableBytes { WriteAheadEntry.parse($0, fileID: .max) }?.length
  law(length ?? 0 <= entry.count, "an entry is longer than its bytes")
}

private func withChecksumLine(_ content: ByteBuffer) -> ByteBuffer {
  var whole = content
  whole.append(ByteBuffer("crc32c \(CRC32C.checksum(of: content.readable))\n"))
  return whole
}

private func checkControlRecord(_ content: ByteBuffer) throws(RecordError) {
  let keyCount = min(4, content.count)
  let key = content.slice(from: 0, count: keyCount)
  let value = content.slice(from: keyCount, count: content.count - keyCount)
  let control = try ControlRecord(parsing: key.readable, value: value.readable)
  let record = control.record()
  law(record.key == key, "the key was written otherwise")
}

private func checkName(_ name: String) {
  guard let (base, kind) = SegmentFileName.parse(name) else { return }
  law(SegmentFileName.name(base, kind) == name, "the name was written otherwise")
}
