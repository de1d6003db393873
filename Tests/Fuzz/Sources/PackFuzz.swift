import Core
import Runtime

@testable import Chunks

/// The three files of a pack. The fuzzer rarely finds a checksum, so the input is also read with the right one after it, and as the
/// surroundings of an intact record.
let packFuzz = FuzzTarget(name: "pack") { bytes in
  let (pack, input) = (Pack(number: 1, salt: 7), ByteBuffer(copying: bytes))
  var checksum = CRC32C(resuming: pack.salt)
  checksum.update(bytes)
  var signed = input
  signed.append(littleEndian: checksum.value)
  for file in [input, signed] {
    if let entries = pack.entries(inIndex: file) {
      law(pack.index(of: entries) == file, "an index survives a round trip")
    }
    law(pack.offsets(inRemovals: file).count <= file.count / Pack.removalBytes, "a removal has eight bytes")
    law(pack.scan(file).allSatisfy { $0.end <= file.count }, "a record ends in its pack")
  }
  let name = ChunkFileName(folder: FolderHash.prefix(for: .max), name: ChunkName(stripe: 0, chunk: 0))
  guard let packed = PackedName(name) else { return law(false, "a chunk without a folder can be packed") }
  var content = input
  pack.append(
    PackedChunk(name: packed, bytes: ByteBuffer("chunk"), modified: Timestamp(nanoseconds: 0)), to: &content)
  law(pack.scan(content).last?.offset == input.count, "damage hides the record after it")
}
