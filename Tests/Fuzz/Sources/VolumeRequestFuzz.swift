import Core
import Crypto
import Identity
import Images
import VolumeGateway

/// Paths and queries of the volume server: the parts of a path lie in it, in their order, and a query has no more than its limit.
let volumePathFuzz = FuzzTarget(name: "volume-path") { bytes in
  let path = NeedlePath(bytes)
  law(path.volume.upperBound <= path.needle.lowerBound, "the volume comes first")
  law(path.needle.upperBound <= (path.fileName?.lowerBound ?? bytes.count), "then the needle")
  law(
    path.fileExtension.upperBound <= bytes.count && (path.fileName?.upperBound ?? 0) <= bytes.count,
    "nothing lies outside")
  law(RequestQuery(bytes).parameters.count <= RequestQuery.parametersMaximum, "so many parameters")
}

/// Ranges of the volume server: what is selected is there, and several parts are together no longer than the file.
let volumeRangeFuzz = FuzzTarget(name: "volume-range") { bytes in
  for length in [0, 1, 16, 1 << 40, Int.max] {
    switch RangeRequest(bytes, length: length) {
    case .part(let part): law(part.lowerBound >= 0 && part.upperBound <= length, "the part is in the file")
    case .parts(let parts):
      var left = length
      for part in parts {
        law(
          part.lowerBound >= 0 && part.upperBound <= length && part.count <= left, "the parts are in the file"
        )
        left -= part.count
      }
    case .nothing, .outside, .malformed: break
    }
  }
}

/// Lists of a file's parts: the pieces of the whole file are as long as the file.
let chunkManifestFuzz = FuzzTarget(name: "chunk-manifest") { bytes in
  do throws(RequestError) {
    let manifest = try ChunkManifest(parsing: ByteBuffer(copying: bytes))
    let pieces = manifest.pieces(of: 0..<manifest.byteCount)
    law(pieces.reduce(0) { $0 + $1.bytes.count } == manifest.byteCount, "nothing of the file is left out")
  } catch {
    law(!error.explanation.isEmpty, "a refusal has a reason")
  }
}

let imageHeaderFuzz = FuzzTarget(name: "image-header") { bytes in
  if let header = ImageHeader(bytes) {
    law(header.size.width > 0 && header.size.height > 0, "a picture has a size")
  }
  _ = ImageOrientation(ofJPEG: bytes)
}

/// Tokens: none is signed with a key that nobody has used.
let jsonWebTokenFuzz = FuzzTarget(name: "json-web-token") { bytes in
  do throws(CryptoError) {
    let token = try JSONWebToken(parsing: String(decoding: bytes, as: UTF8.self))
    law(!token.isSigned(with: SecretBytes(randomCount: 32)), "nobody can have signed this")
    _ = token.isCurrent(at: 0)
  } catch {
    law(!"\(error)".isEmpty, "a refusal has a reason")
  }
}
