import Bangumi
import Core
import MySQL
import Redis
import Runtime
import S3

/// An effect of a changed account.
enum MemberEffect: Equatable {
  /// The password has changed.
  case revokeSessions
  case publishNotifications(Int64)
  /// The resized images of the old avatar have the same names as those of the new one.
  case removeImages(prefix: String)

  static let table = "chii_members"
  static let passwordColumn = "password_crypt"

  static func mayFollow(_ change: RowChange) -> Bool {
    change.table == table && change.operation == .update
  }

  static func all(of change: RowChange) throws -> [MemberEffect] {
    guard mayFollow(change) else { return [] }
    func isChanged(_ column: String) -> Bool { change.before[column] != change.after[column] }
    var effects: [MemberEffect] = isChanged(passwordColumn) ? [.revokeSessions] : []
    if isChanged("new_notify") {
      guard let count = Int64(change.after["new_notify"] ?? "0") else {
        throw WorkerError.rejected("new_notify is not a number")
      }
      effects.append(.publishNotifications(count))
    }
    if isChanged("avatar"), let prefix = change.after["avatar"].flatMap(imagePrefix) {
      effects.append(.removeImages(prefix: prefix))
    }
    return effects
  }

  /// The beginning of the names of an avatar's resized images. Nil for a removed avatar, whose prefix would match the
  /// images of all users.
  private static func imagePrefix(of avatar: String) -> String? {
    let parts = avatar.split(separator: "?", maxSplits: 1, omittingEmptySubsequences: false)
    if parts[0].isEmpty { return nil }
    let path = "/pic/user/l/\(parts[0])"
    return parts.count > 1 && parts[1].contains("hd=1") ? "/hd\(path)" : path
  }
}

/// Carries out the effects of changed accounts.
struct MemberUpdater: Sendable {
  let database: MySQLClient
  let redis: RedisClient
  /// The bucket with resized images; nil if there is none.
  let images: Bucket?
  let time: any TimeSource

  func apply(_ change: RowChange) async throws {
    for effect in try MemberEffect.all(of: change) {
      switch effect {
      case .revokeSessions: try await revokeSessions(of: change.id)
      case .publishNotifications(let count):
        try await run([
          "PUBLISH", "event-user-notify-\(change.id)", #"{"user_id":\#(change.id),"new_notify":\#(count)}"#,
        ])
      case .removeImages(let prefix): try await removeImages(prefix)
      }
    }
  }

  /// Runs a command whose reply is a number.
  private func run(_ command: [String]) async throws {
    let reply: RedisValue?
    do { reply = try await redis.execute([command]).first } catch {
      throw WorkerError.unavailable("Redis: \(error)")
    }
    switch reply {
    case .integer?: return
    case .error(let message)?:
      throw WorkerError.unavailable("Redis: \(String(message.unicodeScalars.prefix(500)))")
    default: throw WorkerError.unavailable("Redis: the reply to \(command[0]) is not a number")
    }
  }

  func revokeSessions(of user: Int64) async throws {
    let now = time.wall.milliseconds / 1000
    let keys = try await database.perform { connection throws(MySQLError) in
      let rows = try await connection.query("SELECT `key` FROM chii_os_web_sessions WHERE user_id = \(user)")
      try await connection.execute(
        "UPDATE chii_os_web_sessions SET expired_at = \(now) WHERE user_id = \(user) AND expired_at > \(now)")
      return rows.compactMap(\.first).compactMap { $0 }
    }
    if !keys.isEmpty { try await run(["DEL"] + keys.map { "chii:web:session:\($0)" }) }
  }

  private func removeImages(_ prefix: String) async throws {
    guard let images else { return }
    do {
      // Some services store names without the slash at the beginning.
      for prefix in [prefix, String(prefix.dropFirst())] {
        var isFound = false
        var next: String?
        repeat {
          let listing = try await images.list(prefix: prefix, from: next)
          for object in listing.objects { try await images.remove(object.key) }
          isFound = isFound || !listing.objects.isEmpty
          next = listing.next
        } while next != nil
        if isFound { return }
      }
    } catch {
      throw WorkerError.unavailable("the image store: \(error)")
    }
  }
}
