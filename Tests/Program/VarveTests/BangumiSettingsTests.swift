import CommandLine
import Commands
import Configuration
import Core
import Foundation
import HTTP
import Node
import TestKit
import Testing

@Suite("The settings of Bangumi's programs") struct BangumiSettingsTests {
  private static let kafka = ["KAFKA_BROKER": "a, PLAINTEXT://b:1", "KAFKA_TOPICS": "x, y"]

  private func load(
    _ program: BangumiProgram, _ variables: [String: String] = [:], file: String? = nil, set: [String] = []
  ) throws -> NodeConfiguration {
    try program.configuration(environment: variables, file: file, settings: set).value
  }

  @Test func theServerHasTheOriginalsDefaults() throws {
    let configuration = try load(.server)
    let mysql = configuration.bangumi.mysql
    #expect(mysql.address == HostPort(host: "127.0.0.1", port: 3306))
    #expect(mysql.user == "user" && mysql.password?.reveal() == "password")
    #expect(configuration.bangumi.http.addresses.map(\.description) == ["127.0.0.1:3000"])
    #expect(configuration.listeners.proxies.field == .xForwarded)
    #expect(configuration.admin.addresses.isEmpty)
    #expect(configuration.shutdown.deadline == .seconds(10))
  }

  @Test func aWorkerHasItsOwnPorts() throws {
    let configuration = try load(.timelineWorker, Self.kafka.merging(["HTTP_HOST": "::1"]) { $1 })
    #expect(configuration.admin.addresses.map(\.description) == ["[::1]:3000"])
    #expect(configuration.grpc.addresses.map(\.description) == ["[::1]:5000"])
    #expect(configuration.bangumi.http.addresses.isEmpty)
    #expect(configuration.bangumi.kafka.cluster.brokers.map(\.description) == ["a:9092", "b:1"])
    #expect(configuration.bangumi.kafka.topics == ["x", "y"])
  }

  @Test func anAddressWithAPrefixLengthNamesItsNetwork() throws {
    let proxies = try load(.server, ["RUST_TRUSTED_PROXIES": "10.1.2.3/8 192.0.2.0/24"]).listeners.proxies
    #expect(proxies.trusted.map(\.description) == ["10.0.0.0/8", "192.0.2.0/24"])
  }

  @Test func aDSNReplacesTheSingleVariables() throws {
    let variables = ["MYSQL_DSN": "mysql://r%40t@db/site", "MYSQL_PASS": "unused", "MYSQL_DB": "unused"]
    let bangumi = try load(.server, variables).bangumi
    #expect(bangumi.mysql.address == HostPort(host: "db", port: 3306))
    #expect(bangumi.mysql.user == "r@t" && bangumi.mysql.password == nil && bangumi.database == "site")
  }

  @Test func flagsOverrideVariablesAndVariablesTheFile() throws {
    let folder = try TemporaryFolder()
    let file = folder.path("config.toml")
    try
      "disable-words = 'spam'\n[rate-limit]\ncount = 1\nwindow = '1h30m'\nlong-time = '48h'\n[mysql]\ndatabase = 'a'\n"
      .write(toFile: file, atomically: false, encoding: .utf8)
    let variables = ["RATE_LIMIT_COUNT": "2", "MYSQL_DB": "b", "VARVE_BANGUMI_MYSQL_USER": "ours"]
    let bangumi = try load(.server, variables, file: file, set: ["bangumi.database=c"]).bangumi
    #expect(bangumi.requests.maximum == 2 && bangumi.disabledWords == "spam")
    #expect(bangumi.requests.window == .seconds(5400) && bangumi.requests.refusal == .seconds(172_800))
    #expect(bangumi.database == "c" && bangumi.mysql.user == "ours")
  }

  @Test(
    "Errors name the variable",
    arguments: [
      (.server, ["RATE_LIMIT_WINDOW": "soon"], "RATE_LIMIT_WINDOW"),
      (.server, ["HTTP_PORT": "65536"], "HTTP_PORT"),
      (.server, ["MYSQL_DSN": "db"], "MYSQL_DSN"),
      (.server, ["MYSQL_MAX_CONNECTION": "0"], "MYSQL_MAX_CONNECTION"),
      (.server, ["RUST_TRUSTED_PROXIES": "10.0.0.1/8,proxy"], "RUST_TRUSTED_PROXIES"),
      (.timelineWorker, [:], "KAFKA_BROKER"), (.canalWorker, ["KAFKA_BROKER": "a:1"], "KAFKA_TOPICS"),
    ] as [(BangumiProgram, [String: String], String)])
  func errors(_ program: BangumiProgram, _ variables: [String: String], _ name: String) {
    let failure = #expect(throws: CommandFailure.self) { try load(program, variables) }
    #expect(failure?.messages.joined().contains(name) == true)
  }
}
