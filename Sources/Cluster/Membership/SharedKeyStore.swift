import CommandLine
import Core
import Crypto
package import Disk
import Features
import Observability
import Protobuf
package import Runtime

package typealias SharedKeys = Varve_Membership_V1_SharedKeys

/// The rules for the keys that all data nodes share. A ring is a list of keys, of which only the first is used for anything new.
///
/// No ring ever loses a key, since events may depend on it. So nodes agree in the end even if two leaders have replaced the keys without
/// knowing of each other.
extension SharedKeys {
  static let keyBytes = 32
  static let ringKeysMaximum = 500

  func replaced() throws -> SharedKeys {
    var new = self
    // The random step keeps two leaders from giving one version to different keys.
    new.version += UInt64.random(in: 1 << 32..<1 << 33)
    new.secret = SecureRandom.bytes(count: Self.keyBytes)
    for index in rings.indices {
      new.rings[index].keys.insert(SecureRandom.bytes(count: Self.keyBytes), at: 0)
    }
    try new.check()
    return new
  }

  /// Merges the keys of another node with these keys. The keys of the higher version come first. Rings that
  /// only the other node has are left out.
  func merged(with other: SharedKeys) throws -> SharedKeys {
    try other.check()
    let isOlder = version < other.version
    var new = self
    if isOlder {
      new.version = other.version
      new.secret = other.secret
    }
    for (index, own) in rings.enumerated() {
      guard let theirs = other.rings.first(where: { $0.path == own.path }) else { continue }
      let (first, rest) = isOlder ? (theirs.keys, own.keys) : (own.keys, theirs.keys)
      new.rings[index].keys = first + rest.filter { !first.contains($0) }
      // Raise the version, so that the nodes that already have the higher version fetch the added keys too.
      if new.rings[index].keys != first { new.version += 1 }
    }
    try new.check()
    return new
  }

  private func check() throws {
    guard rings.allSatisfy({ $0.keys.count <= Self.ringKeysMaximum }), version < 1 << 63 else {
      throw CommandFailure(.data, "a file cannot have more than \(Self.ringKeysMaximum) keys")
    }
    let keys = rings.flatMap(\.keys) + (version == 0 ? [] : [secret])
    guard keys.allSatisfy({ $0.count == Self.keyBytes }) else {
      throw CommandFailure(.data, "a key does not have \(Self.keyBytes) bytes")
    }
  }
}

extension SharedKeys.Ring {
  /// Parses the hexadecimal content of a key file; nil if the content is damaged.
  init?(path: String, text: String) {
    guard var bytes = try? Hex.decode(text.filter { !$0.isWhitespace }),
      bytes.count.isMultiple(of: SharedKeys.keyBytes)
    else { return nil }
    self.init()
    self.path = path
    while !bytes.isEmpty { keys.append(bytes.split(SharedKeys.keyBytes)) }
  }

  var text: String { keys.map { Hex.encode($0.readable) + "\n" }.joined() }
}

/// The files of a running node that have its `SharedKeys`.
package final class SharedKeyStore: Sendable {
  package static let fileBytesMaximum = 64 << 10
  /// The purpose for which the key of the file system's local user is derived.
  package static let localUserPurpose = "local user"

  private let directory: ClusterDirectory
  private let rings: [any KeyFile & Sendable]
  private let localUser: FilePath
  private let pool: BlockingPool
  private let onChange: @Sendable (_ hasNewSecret: Bool) async throws -> Void
  private let mutex = AsyncMutex()
  /// The version and the secret that the node's services use.
  private let applied: LockedValue<SharedKeys>
  private let files = LocalFileSystem()

  /// Reads the stored keys. This call blocks.
  ///
  /// - Parameters:
  ///   - localUser: the key file of the file system's local user, which need not exist.
  ///   - onChange: makes the node's services read the files again.
  package init(
    in data: FilePath, rings: [any KeyFile & Sendable], localUser: FilePath, pool: BlockingPool,
    onChange: @escaping @Sendable (_ hasNewSecret: Bool) async throws -> Void
  ) throws {
    directory = ClusterDirectory(in: data)
    self.rings = rings
    self.localUser = localUser
    self.pool = pool
    self.onChange = onChange
    let replaced = try directory.replacedKeys()
    applied = LockedValue(replaced)
    // The local user's key file may be older than the data directory, and have a key that was replaced since.
    if replaced.version != 0 { try storeLocalUser(of: replaced) }
  }

  var version: UInt64 { applied.withLock { $0.version } }
  var ringPaths: [String] { rings.map { $0.path } }

  /// Keeps the files from changing while `body` reads them.
  func whileUnchanged<Output>(_ body: () async throws -> Output) async rethrows -> Output {
    await mutex.lock()
    defer { mutex.unlock() }
    return try await body()
  }

  func current() async throws -> SharedKeys {
    try await whileUnchanged { try await pool.perform { try self.read() } }
  }

  package func replace() async throws {
    try await change { [self] in
      let new = try read().replaced()
      // The version is stored first. After a crash, this node must not have a new key under the old version,
      // since no other node would fetch that key.
      try storeVersion(of: new)
      try storeFiles(of: new)
      return new
    }
  }

  @discardableResult
  func merge(_ other: SharedKeys) async throws -> SharedKeys {
    try await change { [self] in
      let new = try read().merged(with: other)
      // The version is stored last. After a crash, the old version makes the nodes exchange their keys again.
      try storeFiles(of: new)
      try storeVersion(of: new)
      return new
    }
  }

  @discardableResult
  private func change(_ work: @escaping @Sendable () throws -> SharedKeys) async throws -> SharedKeys {
    try await whileUnchanged {
      let old = applied.withLock { $0 }
      let new = try await pool.perform(work)
      if new.version != old.version { try await onChange(new.secret != old.secret) }
      applied.withLock {
        $0.version = new.version
        $0.secret = new.secret
      }
      return new
    }
  }

  // MARK: Files

  private func words(of path: FilePath, separatedBy isSeparator: (Character) -> Bool) throws -> [Substring] {
    guard try files.exists(path) else { return [] }
    let content = try files.contents(of: path, bytesMaximum: Self.fileBytesMaximum)
    return content.withReadableBytes { String(decoding: $0, as: UTF8.self) }.split(
      whereSeparator: isSeparator)
  }

  private func read() throws -> SharedKeys {
    var keys = try directory.replacedKeys()
    for file in rings {
      try repair(file, isNew: false)
      let digits: String = try words(of: directory.data / file.path, separatedBy: \.isWhitespace).joined()
      guard let ring = SharedKeys.Ring(path: file.path, text: digits) else {
        throw CommandFailure(
          .data, "\(directory.data / file.path) is damaged", hint: "restore it from a backup")
      }
      keys.rings.append(ring)
    }
    return keys
  }

  private func repair(_ file: some KeyFile, isNew: Bool) throws {
    if try directory.exists {
      try directory.repair(keys: [file], forgetting: isNew ? file : nil, logger: .disabled)
    }
  }

  private func storeVersion(of keys: SharedKeys) throws {
    var entry = keys
    entry.rings = []
    if try directory.exists { try directory.store(try entry.serializedBytes(), as: .replacedKeys) }
  }

  private func storeFiles(of keys: SharedKeys) throws {
    for (file, ring) in zip(rings, keys.rings) where !ring.keys.isEmpty {
      if try files.restore(directory.data / file.path, to: ByteBuffer(ring.text)) {
        try repair(file, isNew: true)
      }
    }
    if keys.secret != applied.withLock({ $0.secret }) { try storeLocalUser(of: keys) }
  }

  private func storeLocalUser(of keys: SharedKeys) throws {
    let lines = try words(of: localUser, separatedBy: \.isNewline)
    let key = ClusterDirectory.key(for: Self.localUserPurpose, from: keys.secret).withBytes { Hex.encode($0) }
    if lines.isEmpty || lines.contains(key[...]) { return }
    let settings = lines.filter { $0.contains("=") }.map { "\($0)\n" }.joined()
    try files.replace(atomically: localUser, with: ByteBuffer("\(key)\n\(settings)"))
  }
}
