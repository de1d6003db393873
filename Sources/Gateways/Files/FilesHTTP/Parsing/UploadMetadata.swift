package import Core
package import HTTP

/// The value of tus's Upload-Metadata: keys with values in Base64.
package struct UploadMetadata: Sendable {
  package static let bytesMaximum = 4096

  package private(set) var values: [String: ByteBuffer] = [:]

  package init(parsing text: String) throws(HTTPError) {
    let malformed = HTTPError.badRequest(
      code: "malformed_metadata", "Upload-Metadata is malformed, or has more than \(Self.bytesMaximum) bytes")
    if text.utf8.count > Self.bytesMaximum { throw malformed }
    for pair in text.split(separator: ",", omittingEmptySubsequences: text.isEmpty) {
      let parts = pair.split(separator: " ").map { String($0) }
      guard (1...2).contains(parts.count), values[parts[0]] == nil,
        let value = try? Base64.standard.decode(parts.count == 2 ? parts[1] : "")
      else { throw malformed }
      values[parts[0]] = value
    }
  }
}
