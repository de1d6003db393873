import Core
package import Disk
package import S3

/// The access key for remote storages without one in their configuration, from the sources of AWS's tools: variables
/// such as `AWS_ACCESS_KEY_ID`, then the shared credentials file.
package struct StorageCredentials: Sendable {
  private static let fileBytesMaximum = 1 << 20

  private let environment: [String: String]
  private let files: any FileSystem

  package init(environment: [String: String], files: any FileSystem) {
    self.environment = environment
    self.files = files
  }

  /// Returns nil when there is none. Blocks.
  package func find() throws -> AccessKey? {
    let variables = environment.map { ($0.key.lowercased(), $0.value) }
    if let key = AccessKey(settings: Dictionary(variables, uniquingKeysWith: { first, _ in first })) {
      return key
    }
    guard let path = file, try files.exists(path) else { return nil }
    let text = try files.contents(of: path, bytesMaximum: Self.fileBytesMaximum).withReadableBytes {
      String(decoding: $0, as: UTF8.self)
    }
    return SharedCredentials(parsing: text).key(of: environment["AWS_PROFILE"] ?? "default")
  }

  private var file: FilePath? {
    if let path = environment["AWS_SHARED_CREDENTIALS_FILE"] { return FilePath(path) }
    return environment["HOME"].map { FilePath($0) / ".aws/credentials" }
  }
}
