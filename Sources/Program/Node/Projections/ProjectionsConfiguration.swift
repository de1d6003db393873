import CommandLine
package import Configuration
package import Database
import DeclaredProjections
import Disk
import NodeTables
import Projections
import Publishing

/// Storage of the read models.
package struct ProjectionsConfiguration: ConfigurationSection {
  package enum Store: String, CaseIterable, Sendable {
    case sqlite, postgres
  }

  enum UnknownTypes: String, CaseIterable, Sendable {
    case count, stop
  }

  var folder: String?
  var statementTimeout = WriteLimits().statementTimeout
  var sizeBytesMaximum = WriteLimits().sizeBytesMaximum
  var unknownTypes = UnknownTypes.count
  var required: [String] = []
  var callerBytesPerDay = DeclaredSettings().callerBytesPerDay
  var targets: [EntryName: TargetConfiguration] = [:]
  package var descriptors: [String] = []
  package var http = TablesHTTPConfiguration()
  package var store = Store.sqlite
  package var changes: [String] = []
  package var postgres = PostgresConfiguration()

  package init() {}

  package func hasSameTables(as other: Self) -> Bool {
    (store, postgres.schema, postgres.connection?.reveal()) == (
      other.store, other.postgres.schema, other.postgres.connection?.reveal()
    )
  }

  package static func declare(_ section: inout SectionDeclaration<Self>) {
    section.list(
      "descriptors", \.descriptors, of: .path, count: 0...64,
      "Descriptor sets with the protobuf types that declared projections read. The descriptors are stored with a declaration when you apply it."
    )
    section.key(
      "store", \.store, .choice,
      "Storage of the projections' tables: SQLite files in the data directory, or a PostgreSQL database, which several nodes may share. If you change the store, the tables are rebuilt from the log."
    )
    section.key(
      "folder", \.folder, .directory,
      "Directory with the SQL files of declared projections. Default: projections.d beside the configuration file."
    )
    section.key(
      "statement_timeout", \.statementTimeout, .duration(.milliseconds(10) ... .seconds(3600)),
      "Timeout for a statement of a declared projection. After a timeout, the projection stops and tries again."
    )
    section.key(
      "size_maximum", \.sizeBytesMaximum, .bytes(1 << 20...1 << 42),
      "Maximum size of a declared projection's tables. The projection stops at this size.")
    section.key(
      "unknown_types", \.unknownTypes, .choice,
      "Treatment of events for which a declared projection has no handler. It takes effect when a declaration is applied."
    )
    section.list(
      "required", \.required, of: .string(bytes: 1...ProjectionName.bytesMaximum), count: 0...100,
      "Declared projections that must be available before the node reports that it is ready.")
    section.list(
      "changes", \.changes,
      of: .string(bytes: 3...240, accepted: "a projection and one of its views, such as files.files") {
        ViewName($0) != nil
      },
      count: 0...100,
      "Views of built-in projections whose changes are published, each in the topic `changes.PROJECTION.VIEW` and as server-sent events."
    )
    section.key(
      "caller_budget", \.callerBytesPerDay, .bytes(1 << 10...1 << 42),
      "Bytes of events that a caller may send to one projection in a day, unless the caller has the right append on the topic itself."
    )
    section.sections(
      "targets", \.targets, by: .entryName, placeholder: "<name>", count: 0...100,
      "Services that the `@call` of a declared projection can name.")
    section.section("postgres", \.postgres, "The PostgreSQL database for the projections' tables.")
    section.section(
      "http", \.http, "The HTTP port for reading and following tables. Without an address it is off.")
    section.constraint(
      "read models in PostgreSQL need a connection string", \.store, \.postgres.connection
    ) { $0.store != .postgres || $0.postgres.connection != nil }
  }
}

/// The PostgreSQL database for read models.
package struct PostgresConfiguration: ConfigurationSection {
  package var connection: Secret?
  package var readingConnection: Secret?
  package var schema = "varve"
  package var connectionsMaximum = 8
  package var statementTimeout = Duration.seconds(30)
  package var readerRole: String?

  package init() {}

  package static func declare(_ section: inout SectionDeclaration<Self>) {
    section.key(
      "connection", \.connection, .secret(bytes: 1...4096),
      "Connection string of libpq: postgres://user:password@host:port/database, or host=… user=… dbname=…. The parameters sslmode, sslrootcert and connect_timeout belong here too."
    )
    section.key(
      "reading_connection", \.readingConnection, .secret(bytes: 1...4096),
      "Connection string of a pooler in front of the same server, such as PgBouncer with transaction pooling. The queries of clients then go through the pooler."
    )
    section.key(
      "schema", \.schema, .readModelSchema,
      "Schema that lists the projections. Its name is also the prefix of the schemas with their tables. Nodes of one cluster share the schema; unrelated nodes need different schemas."
    )
    section.key(
      "reader_role", \.readerRole, .string(bytes: 1...63),
      "Existing role that is granted the right to read the published views of all projections.")
    section.key(
      "connections_maximum", \.connectionsMaximum, .integer(1...1000),
      "Maximum number of connections for the queries of clients, for all projections together."
    )
    section.key(
      "statement_timeout", \.statementTimeout, .duration(.milliseconds(100) ... .seconds(3600)),
      "Timeout for a statement, enforced by the server.")
  }

  package func settings(for connection: Secret) throws(DatabaseError) -> PostgresSettings {
    var settings = try PostgresSettings(connection.reveal())
    settings.passwordSource = connection
    if let readingConnection { try settings.readThroughPooler(at: readingConnection) }
    settings.schema = schema
    settings.readerRole = readerRole
    settings.readersMaximum = connectionsMaximum
    settings.statementTimeout = statementTimeout
    // The server must time out first: no response within answerTimeout closes the connection.
    settings.answerTimeout = max(settings.answerTimeout, statementTimeout + .seconds(15))
    return settings
  }
}

extension ValueFormat where Value == String {
  /// An unquoted PostgreSQL name that is short enough to be a prefix of a projection's schema.
  fileprivate static var readModelSchema: ValueFormat {
    let maximum = ReadModelSchemas.prefixBytesMaximum
    return .string(
      bytes: 1...maximum,
      accepted: "1 to \(maximum) of a to z, 0 to 9 and _, a letter first, and not pg_ at the beginning"
    ) { name in
      ProjectionName(name) != nil && !name.hasPrefix("pg_")
    }
  }
}

extension ReadModelStorage {
  /// Throws if the connection string is invalid.
  package init(_ configuration: NodeConfiguration) throws {
    let projections = configuration.projections
    guard projections.store == .postgres, let connection = projections.postgres.connection else {
      self = .directory(FilePath(configuration.data) / Self.directoryName)
      return
    }
    do {
      var settings = try projections.postgres.settings(for: connection)
      settings.schema = projections.postgres.schema
      self = .schemas(settings)
    } catch {
      throw CommandFailure(
        .configuration, error.description, hint: "see the connection strings in projections.postgres")
    }
  }
}

extension NodeConfiguration {
  /// True if the nodes of a cluster have one set of tables.
  package var sharesTablesInCluster: Bool { projections.store == .postgres && isInCluster }

  /// True if the nodes decide different partitions of sync: docs/internals/partitions.md.
  package var spreadsPartitions: Bool { sharesTablesInCluster && isOnKafka && sync.partitions > 1 }
}
