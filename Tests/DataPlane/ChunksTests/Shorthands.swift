@testable import Chunks

extension StripeCodec {
  init(_ coding: StripeCoding) {
    self.init(dataChunks: coding.dataChunks, parityChunks: coding.parityChunks)
  }
}

extension StoredStripe {
  /// The path of a chunk's file, relative to the root of its disk.
  func filePath(ofChunk chunk: Int) -> String { fileName(ofChunk: chunk).path }
}
