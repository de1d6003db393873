import AdminGateway
import Core
import Crypto
import Disk
import EventLog
import JSON
import Membership
import Observability
import Runtime

/// Remembers when entries of `access.tokens` were changed or removed, so that restoring one does not restore its sessions and links.
///
/// It is a file and not a topic, because each node has its own configuration, which may change while the log takes no appends.
final class WithdrawnTokens: Sendable {
  /// Longer than a session lasts that has begun at the last moment of a link.
  private static let keptMs = (Session.lifeSeconds + SessionOperations.linkSecondsMaximum + 86_400) * 1000
  /// The digest that stands for every token, also one that is not configured at present.
  private static let all = "*"

  private struct Contents: Codable, Equatable {
    var present: Set<String> = []
    var withdrawn: [Withdrawal] = []
  }

  private struct Withdrawal: Codable, Equatable {
    let digest: String
    let atMs: Int64
  }

  private let path: FilePath
  private let time: any TimeSource
  private let logger: Logger
  private let contents = LockedValue(Contents())
  /// The contents of the file; nil until it is read. Requests never take this lock, which is held during I/O.
  private let saved = LockedValue<Contents?>(nil)

  init(in data: FilePath, time: any TimeSource, logger: Logger) {
    path = data / "console.tokens"
    self.time = time
    self.logger = logger
  }

  /// The time of the earliest grant of a principal that still holds.
  func validSinceMs(_ principal: Principal) -> Int64 {
    let digest = Self.digest(of: principal)
    return contents.withLock { $0.withdrawn.last { [digest, Self.all].contains($0.digest) } }.map {
      $0.atMs + 1
    } ?? .min
  }

  /// Notes the tokens that the table has lost since the last call, which an earlier process may have made. It blocks.
  func update(from table: PrincipalTable) {
    saved.withLock { saved in
      let present = Set(table.all.filter { $0.source == .configuration }.map(Self.digest))
      var next = contents.withLock { $0 }
      var lost = Set<String>()
      if saved == nil {
        do { next = try read() } catch {
          logger.warning("earlier tokens not known, so their sessions end", ["cause": .error(error)])
          lost = [Self.all]
        }
        saved = next
      }
      lost.formUnion(next.present.subtracting(present))
      let now = time.wall.milliseconds
      let atMs = max(now, (next.withdrawn.last?.atMs ?? 0) + 1)
      next.withdrawn.removeAll {
        lost.contains($0.digest) || $0.atMs < time.earliest.milliseconds - Self.keptMs
      }
      next.withdrawn += lost.map { Withdrawal(digest: $0, atMs: atMs) }
      next.present = present
      contents.withLock { $0 = next }
      do {
        if next == saved {
          _ = try MirroredFile(path).repair()
          return
        }
        try MirroredFile(path).write(ByteBuffer(try JSONValue(encoding: next).text()))
        saved = next
      } catch {
        // A full disk must prevent neither a start nor a revocation. The next update tries again.
        logger.warning("saving withdrawn tokens failed", ["cause": .error(error)])
      }
    }
  }

  private func read() throws -> Contents {
    guard let bytes = try MirroredFile(path).read() else { return Contents() }
    return try JSONValue(parsing: bytes.readable).decoded(as: Contents.self)
  }

  private static func digest(of principal: Principal) -> String {
    SHA256.hash(ByteBuffer("\(principal.name) \(principal.sessionTerms)")).description
  }
}

extension Principal {
  /// A session ends when these change.
  var sessionTerms: String {
    ([digest?.description ?? "", subject ?? "", permission.rawValue, "\(changedAtMs ?? 0)"]
      + (topics ?? ["*"])).joined(
        separator: " ")
  }
}
