package import Capture
import CommandLine
package import Configuration
package import Core
import Disk
import MySQL
import MySQLCapture
import Observability
import TLS

/// Change data capture from a MySQL or MariaDB server.
package struct CaptureConfiguration: ConfigurationSection {
  package var mysql = MySQLConfiguration()
  package var debezium = DebeziumSourceConfiguration()
  package var tables: [String] = []
  package var isSeparate: Bool?
  package var isMirrored = true
  package var serverID: Int?
  package var acknowledges = false
  package var debeziumPrefix: String?

  package init() {}

  package static func declare(_ section: inout SectionDeclaration<Self>) {
    section.section("mysql", \.mysql, "The server. Changes are captured if its address is set.")
    section.key(
      "statement_timeout", \.mysql.timeout, .duration(.milliseconds(100) ... .seconds(86_400)),
      "Time for the server's response to a statement, and for each row of a table that is read.")
    section.section(
      "debezium", \.debezium,
      "Topics of a Debezium installation. If its brokers are set, changes come from there instead of the server's binlog."
    )
    section.list(
      "tables", \.tables, of: .string(bytes: 1...512), count: 0...1000,
      "Tables to capture, as database.table. An * stands for any characters, and ! before a pattern excludes tables. Default: all tables of all databases."
    )
    section.key(
      "separate", \.isSeparate, .bool,
      "Capture into the topic and projection canal_separate, and leave canal to Bangumi's tables. Default: true if the node serves Bangumi's API, and reads a binlog of which the selected tables leave out Bangumi's database."
    )
    section.key(
      "mirror", \.isMirrored, .bool,
      "Keep copies of the tables in the projection canal, for queries in SQL.")
    section.key(
      "server_id", \.serverID, .integer(1...4_294_967_295),
      "Replication id, which no server and no other replica may have. Default: derived from the event log.")
    section.key(
      "semi_sync", \.acknowledges, .bool,
      "Take part in semi-synchronous replication, if the server has it: commits then wait until their events are durable here."
    )
    section.key(
      "debezium_prefix", \.debeziumPrefix, .string(bytes: 1...200),
      "Write the messages that Debezium would send to topics of the event log: PREFIX.database.table. It is the topic.prefix of the connector that this replaces."
    )
  }

  /// True if changes are captured.
  package var isEnabled: Bool { mysql.address != nil || !debezium.cluster.brokers.isEmpty }

  /// Nil if there is no source.
  ///
  /// - Parameter log: the id of the topic, from which the replication id is derived.
  func capture(log: UUID, logger: Logger) throws -> MySQLCapture.Configuration? {
    let source: MySQLCapture.Source
    if !debezium.cluster.brokers.isEmpty {
      let client = debezium.cluster.client(name: "canal", logger: logger)
      source = .debezium(.init(kafka: client, topicPrefix: debezium.topicPrefix))
    } else if let settings = try mysql.settings() {
      // Servers are numbered by people, so that large ids are free.
      let derived = UInt32(truncatingIfNeeded: log.low) | 1 << 31
      var binlog = MySQLCapture.BinlogSource(
        mysql: settings, serverID: serverID.map { UInt32(clamping: $0) } ?? derived)
      binlog.acknowledges = acknowledges
      source = .binlog(binlog)
    } else {
      return nil
    }
    var configuration = MySQLCapture.Configuration(source, tables: TableSelection(tables))
    configuration.isMirrored = isMirrored
    return configuration
  }
}

extension NodeConfiguration {
  /// The topic to which this configuration captures.
  package var captureTopic: CaptureTopic {
    let readsBinlog = canal.mysql.address != nil && canal.debezium.cluster.brokers.isEmpty
    let selectsBangumi = TableSelection(canal.tables).contains(
      database: bangumi.database, table: "chii_subjects")
    let standard = readsBinlog && !selectsBangumi && !bangumi.http.addresses.isEmpty
    return canal.isSeparate ?? standard ? .separate : .canal
  }

  /// The topic of the capture for a command, which may have been given a data directory without its configuration.
  ///
  /// - Parameter hasSeparateTopic: true if the log has the topic of a separate capture.
  package func captureTopic(hasSeparateTopic: Bool) -> CaptureTopic {
    hasSeparateTopic && !canal.isEnabled && canal.isSeparate == nil ? .separate : captureTopic
  }

  /// True if Bangumi's tables follow another database, so that nothing else may change them.
  package var capturesBangumi: Bool { canal.isEnabled && captureTopic == .canal }
}

/// The topics of a Debezium installation.
package struct DebeziumSourceConfiguration: ConfigurationSection {
  package var cluster = KafkaClusterConfiguration()
  package var topicPrefix = ""

  package init() {}

  package static func declare(_ section: inout SectionDeclaration<Self>) {
    section.keys(of: \.cluster)
    section.key(
      "topic_prefix", \.topicPrefix, .string(bytes: 0...200),
      "The connector's topic.prefix: the topics are PREFIX.database.table.")
    section.constraint("brokers need a topic_prefix", \.cluster.brokers, \.topicPrefix) {
      $0.cluster.brokers.isEmpty || !$0.topicPrefix.isEmpty
    }
  }
}

/// The address of a MySQL or MariaDB server, and the account to use.
package struct MySQLConfiguration: ConfigurationSection {
  package var address: HostPort?
  package var user = "varve"
  package var password: Secret?
  package var isEncrypted = false
  package var authoritiesFile: String?
  package var timeout = Duration.seconds(300)

  package init() {}

  package static func declare(_ section: inout SectionDeclaration<Self>) {
    section.key("address", \.address, .hostPort, "Host and port of the server.")
    section.key("user", \.user, .string(bytes: 1...128), "User name.")
    section.key("password", \.password, .secret(bytes: 1...4096), "Password.")
    section.key("tls", \.isEncrypted, .bool, "Connect with TLS.")
    section.key(
      "ca_file", \.authoritiesFile, .path,
      "CA certificates (PEM) for the server's certificate; default: the system's. Implies TLS.")
  }

  func settings() throws -> MySQLSettings? {
    guard let address else { return nil }
    var settings = MySQLSettings(
      host: address.host, port: address.port, user: user)
    if let password { settings.password = password }
    settings.responseTimeout = timeout
    if isEncrypted || authoritiesFile != nil {
      do {
        var tls = TLSClientConfiguration(trust: authoritiesFile.map { .authorities(file: $0) } ?? .system)
        if let authoritiesFile {
          let pem = try LocalFileSystem().contents(of: FilePath(authoritiesFile), bytesMaximum: 4 << 20)
          tls.checksHostName = !MySQLSettings.isAuthorityOfOneServer(String(validating: pem) ?? "")
        }
        settings.tls = try TLSClientContext(tls)
      } catch {
        throw CommandFailure(.configuration, "the CA certificates for \(address) cannot be used: \(error)")
      }
    }
    return settings
  }
}
