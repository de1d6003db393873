import Chunks
import Configuration
import Core
import EventLog
import FileService
import FilesProtocol
import Namespace
import Node
import Projections

/// A header has no checksum in version 1, so it is also parsed without the data, whose checksum the fuzzer rarely finds.
let chunkFileFuzz = FuzzTarget(name: "chunk-file") { bytes in
  let file = ByteBuffer(copying: bytes)
  guard let header = try? ChunkHeader(parsing: file.readable) else { return }
  if let chunk = try? ChunkFile(parsing: file) {
    law((try? ChunkFile(parsing: chunk.encoded()))?.data == chunk.data, "a chunk keeps its data")
  }
  var encoded = ByteBuffer()
  header.append(to: &encoded)
  law((try? ChunkHeader(parsing: encoded.readable)) == header, "a header survives a round trip")
}

let accessControlListFuzz = FuzzTarget(name: "acl") { bytes in
  guard let list = try? AccessControlList.parse(ByteBuffer(copying: bytes)) else { return }
  law((try? AccessControlList.parse(list.encoded)) == list, "an ACL survives a round trip")
  law(list.encodedBytes == bytes.count, "an ACL keeps all entries")
  law(list.applying(mode: 0o751).mode == 0o751, "an ACL takes a mode")
  law(list.applying(mode: 0).applying(mode: list.mode) == list, "a mode changes only its three entries")
}

let chunkIndexFuzz = FuzzTarget(name: "chunk-index") { bytes in
  guard let index = try? ChunkIndex(parsing: ByteBuffer(copying: bytes)) else { return }
  law((try? ChunkIndex(parsing: index.encoded())) == index, "an index survives a round trip")
}

let diskMarkerFuzz = FuzzTarget(name: "disk-marker") { bytes in
  guard let marker = try? DiskMarker(parsing: ByteBuffer(copying: bytes)) else { return }
  law((try? DiskMarker(parsing: marker.encoded())) == marker, "a marker survives a round trip")
}

let fileUserFuzz = FuzzTarget(name: "file-user") { bytes in
  guard let user = try? FileUser(name: "a", parsing: ByteBuffer(copying: bytes)) else { return }
  let key = String(decoding: bytes.prefix { $0 != 10 && $0 != 13 }, as: UTF8.self)
  let groups = user.groups.map { "\($0)" }.joined(separator: ",")
  let text =
    "\(key)\nuid=\(user.user)\ngid=\(user.group)\ngroups=\(groups)\nrole=\(user.role)\n\(user.isDisabled ? "disabled" : "")"
  law((try? FileUser(name: "a", parsing: ByteBuffer(text))) == user, "a user survives a round trip")
}

/// Errors name WormFS's keys, so the translation has none.
let wormFSConfigurationFuzz = FuzzTarget(name: "wormfs-configuration") { bytes in
  let file = ConfigurationFile(path: "storage_node.yaml", bytes: Array(bytes))
  guard let translation = try? WormFSConfiguration.translate(file) else { return }
  do throws(ConfigurationError) {
    law(try NodeConfiguration.schema.load(file: translation.file).value.files.isEnabled, "there is a disk")
  } catch {
    law(false, "the translation is invalid: \(error)")
  }
}

/// The two halves of the input are copies of one segment.
let logCopyFuzz = FuzzTarget(name: "log-copy") { bytes in
  let input = ByteBuffer(copying: bytes)
  let half = bytes.count / 2
  if let end = LogEnd(parsing: input) { law(end.encoded == input, "the end of the log has one encoding") }
  // The fuzzer rarely finds the checksum of a frame.
  for file in [input, JournalCopies.frame(input, after: LogEnd(next: 1, checksum: 0, milliseconds: 0))] {
    let first = JournalCopies.frames(in: file).first
    law(
      JournalCopies.parse(file).map { $0.anchor == first?.anchor } ?? true, "a search finds the first frame")
    for entry in JournalCopies.parse(file)?.entries ?? [] {
      law(entry.next - entry.first == entry.events.count, "an entry has an event for each of its offsets")
    }
  }
  let copies = [input.slice(from: 0, count: half), input.slice(from: half, count: input.count - half)]
  var merger = CopyMerger(segments: [[0], [0]], logEnd: 0)
  for index in merger.due { merger.load(copies[index], ofCopy: index) }
  var position = 0
  var next = Int64(0)
  while let batch = merger.nextBatch() {
    law(batch.header.baseOffset == next, "batches follow each other without gaps")
    law((try? RecordBatch(validating: batch.bytes)) != nil, "a batch is intact")
    let end = position + batch.bytes.count
    law(
      copies.contains { end <= $0.count && $0.slice(from: position, count: end - position) == batch.bytes },
      "a batch begins where the one before it ends")
    position = end
    next = batch.header.nextOffset
  }
}
