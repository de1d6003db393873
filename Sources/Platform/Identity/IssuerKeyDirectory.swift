import Core
import Crypto
public import Disk
import Runtime

/// The directory with the last fetched JWKS of each issuer, so that a server can start before its identity provider does.
///
/// The files have the documents as the issuers publish them; their modification time is that of the request.
public struct IssuerKeyDirectory: Sendable {
  let path: FilePath
  let files: AsyncFileSystem

  public init(_ path: FilePath, files: AsyncFileSystem) {
    self.path = path
    self.files = files
  }

  /// Returns the document of an issuer and the time of its request; nil if there is none.
  func read(
    _ issuer: TrustedIssuer, bytesMaximum: Int
  ) async throws(FileError) -> (document: ByteBuffer, fetched: Timestamp)? {
    do throws(FileError) {
      let fetched = try await files.status(of: file(of: issuer)).modified
      return (try await files.contents(of: file(of: issuer), bytesMaximum: bytesMaximum), fetched)
    } catch {
      if error.isNotFound { return nil }
      throw error
    }
  }

  func write(_ document: ByteBuffer, of issuer: TrustedIssuer) async throws(FileError) {
    try await files.createDirectories(path)
    try await files.replace(atomically: file(of: issuer), with: document)
  }

  private func file(of issuer: TrustedIssuer) -> FilePath {
    path / "\(SHA256.hash(ByteBuffer(issuer.url)).withBytes { Hex.encode($0) }).json"
  }
}
