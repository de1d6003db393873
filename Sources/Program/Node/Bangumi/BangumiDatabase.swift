import BangumiStore
import MySQL
import Runtime

/// Bangumi's database on a MySQL server.
struct BangumiDatabase: Sendable {
  private let settings: MySQLSettings
  /// The statements that begin a session, in which values that do not fit are refused instead of changed.
  private let session: [String]

  fileprivate init(_ settings: MySQLSettings, name: String) {
    self.settings = settings
    session = [
      "SET NAMES utf8mb4", "SET sql_mode = 'STRICT_ALL_TABLES', time_zone = '+00:00'",
      "USE \(MySQLConnection.quoted(name))",
    ]
  }

  /// A connection for a worker.
  func client(on loop: EventLoop) -> MySQLClient { MySQLClient(settings, session: session, on: loop) }

  /// The connections for the API.
  func pool(of count: Int, on loops: EventLoopGroup) -> MySQLPool {
    MySQLPool(settings, session: session + [MySQLDatabase.session], on: loops, connectionsMaximum: count)
  }
}

extension NodeConfiguration {
  /// Nil if no MySQL server has Bangumi's database.
  func bangumiDatabase() throws -> BangumiDatabase? {
    let settings = try bangumi.mysql.settings() ?? (capturesBangumi ? canal.mysql.settings() : nil)
    return settings.map { BangumiDatabase($0, name: bangumi.database) }
  }
}
