import CommandLine
import Core
import EventLog
import Runtime

/// No increment can continue the backup until it has a new point.
package struct PointNeeded: Error, CustomStringConvertible {
  package let description: String

  init(_ cause: String) { description = "\(cause), so the backup goes on with its next point" }
}

/// Writes the increments that continue a backup. After an error it must not be used again, since its last file may or may not exist.
struct IncrementWriter {
  /// A cut with more new bytes takes several files.
  static let fileBytes = 16 << 20

  let repository: BackupRepository
  /// The state that the backup will have with the next increment.
  var manifest: Manifest
  /// The state in the last file, without its entries.
  private var written: Manifest
  /// The number of the next increment.
  private(set) var number: Int
  /// The increments before this number have been found in the location.
  private var checkedBefore: Int
  /// The path of the newest file that the backup is known to have.
  private var predecessor: String
  private var contents: [ByteBuffer] = []
  private(set) var bytes = 0

  init(after head: BackupHead, in repository: BackupRepository) {
    self.repository = repository
    manifest = head.manifest
    manifest.omissions = []
    written = manifest
    number = head.nextIncrement
    checkedBefore = manifest.span.lowerBound
    let isPoint = manifest.id == manifest.point
    predecessor =
      isPoint ? BackupRepository.path(manifest.id) : IncrementFile.path(of: manifest.nextIncrement - 1)
  }

  /// Notes a new point, after which pruning may remove the last increment.
  mutating func note(_ point: Manifest) {
    manifest.follow(point)
    predecessor = BackupRepository.path(point.id)
    checkedBefore = point.span.lowerBound
  }

  /// Throws if the location has lost an increment since the last check, as when it has returned to a snapshot.
  mutating func requireIncrements() async throws {
    let first = min(number, max(manifest.span.lowerBound, checkedBefore - 1))
    if let missing = try await repository.firstMissingIncrement(of: first..<number) {
      throw PointNeeded("\(repository.location) has lost \(IncrementFile.path(of: missing))")
    }
    checkedBefore = number
  }

  var hasChanges: Bool {
    !manifest.entries.isEmpty || !written.isCut || manifest.partitions != written.partitions
      || manifest.contentEnds != written.contentEnds || manifest.omissions != written.omissions
      || manifest.skippedBefore != written.skippedBefore
  }

  mutating func add(_ key: BackupEntry.Key, version: String, content: ByteBuffer) {
    manifest.entries.append(BackupEntry(key: key, version: version, modified: 0))
    contents.append(content)
    bytes += content.count
  }

  /// - Parameter isCut: false if the partitions have not yet reached the ends that they had at one instant.
  mutating func write(isCut: Bool) async throws {
    manifest.id = BackupID(
      milliseconds: max(manifest.time, written.id.milliseconds + 1, manifest.point.milliseconds + 1))
    manifest.isCut = isCut
    manifest.nextIncrement = number + 1
    manifest.copiedBytes = bytes
    let parts = try await repository.pool.blocking { [manifest, contents, number, codec = repository.codec] in
      try Self.file(of: manifest, contents, number: number, codec)
    }
    let path = IncrementFile.path(of: number)
    guard try await repository.store.create(parts, at: path, after: predecessor) else {
      throw CommandFailure(.temporary, "another node has written \(repository.location)/\(path)")
    }
    manifest.entries = []
    written = manifest
    number += 1
    predecessor = path
    contents = []
    bytes = 0
  }

  private static func file(of manifest: Manifest, _ contents: [ByteBuffer], number: Int, _ codec: BackupCodec)
    throws -> [ByteBuffer]
  {
    var manifest = manifest
    var blocks: [ByteBuffer] = []
    var position = 0
    let pack = PackID(increment: number, id: manifest.id)
    for (index, var rest) in contents.enumerated() {
      while !rest.isEmpty {
        let content = rest.split(min(rest.count, Piece.bytesMaximum))
        let digest = Piece.digest(of: content)
        let label = Piece.label(of: manifest.entries[index].key, in: pack, digest: digest)
        let block = try codec.seal(content, in: manifest.id, label: label)
        manifest.entries[index].pieces.append(
          Piece(pack: pack, offset: position, storedBytes: block.count, bytes: content.count, digest: digest))
        blocks.append(block)
        position += block.count
      }
    }
    return try codec.seal(manifest, number: number, pieces: blocks)
  }
}
