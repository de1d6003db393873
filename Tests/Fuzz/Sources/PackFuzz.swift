import Core
import Disk
import Runtime

@testable import Chunks

/// The three files of a pack, and a locator. The fuzzer rarely finds a checksum, so the input is also read with the right one after it, and as the
/// surroundings of an intact record.
let packFuzz = FuzzTarget(name: "pack") { bytes in
  let pack = Pack(number: 1, salt: 7)
  let input = ByteBuffer(copying: bytes)
  var checksum = CRC32C(resuming: pack.salt)
  checksum.update(bytes)
  var signed = input
  signed.append(littleEndian: checksum.value)
  for file in [input, signed] {
    if let entries = pack.entries(inIndex: file) {
      law(pack.index(of: entries) == file, "an index survives a round trip")
    }
    law(pack.liveBytes(inRemovals: file) == nil || file.count >= Pack.removalBytes, "a removal is whole")
    var locator = PackLocator(pack, in: FilePath("/"))
    let isIntact = file.withReadableBytes { locator.parse(summary: $0) }
    law(isIntact || locator.members.isEmpty, "a damaged summary names no pack")
    law(pack.scan(file).allSatisfy { $0.end <= file.count }, "a record ends in its pack")
  }
  var page = ByteBuffer()
  page.append(littleEndian: UInt32(1000))
  page.append(input.slice(from: 0, count: min(input.count, PackLocator.pageBytes - 8)))
  page.append(repeating: 0, count: PackLocator.pageBytes - 4 - page.count)
  pack.appendChecksum(to: &page)
  let rows = page.withReadableBytes { PackLocator(pack, in: FilePath("/")).parse(page: 1000, $0)?.rows } ?? []
  law(rows.allSatisfy { $0.target < 1000 }, "a page names only earlier pages")
  let name = ChunkFileName(folder: FolderHash.prefix(for: .max), name: ChunkName(stripe: 0, chunk: 0))
  guard let packed = PackedName(name) else { return law(false, "a chunk without a folder can be packed") }
  let entry = PackEntry(name: packed, offset: 0, chunkBytes: 0)
  law(pack.offsets(of: [entry], notInRemovals: signed).isSubset(of: [0]), "removals add no record")
  var content = input
  pack.append(
    PackedChunk(name: packed, bytes: ByteBuffer("chunk"), modified: Timestamp(nanoseconds: 0)), to: &content)
  law(pack.scan(content).last?.offset == input.count, "damage hides the record after it")
}
