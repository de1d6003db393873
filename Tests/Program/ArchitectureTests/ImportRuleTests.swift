import Foundation
import Testing

/// SwiftPM accepts an import of any module that was built already, so the sources are checked.
@Suite("Import rules") struct ImportRuleTests {
  /// Whatever handles a request needs one of these types.
  @Test func nodeIsOnlyConfigurationAndWiring() throws {
    let package = try PackageGraph.shared.get()
    let handling: Set<Substring> = [
      "AdminOperation", "Connection", "Exchange", "GRPCStatus", "HTTPRequest", "PeerStream",
    ]
    var lines = 0
    for file in try #require(package.target(named: "Node")).swiftFiles(in: package.root) {
      for line in try String(contentsOf: file, encoding: .utf8).split(
        separator: "\n", omittingEmptySubsequences: false)
      {
        lines += 1
        let words = line.prefix { $0 != "/" && $0 != "\"" }.split { !$0.isLetter }
        if !handling.isDisjoint(with: words) {
          Issue.record("\(file.lastPathComponent) handles requests: \(line)")
        }
      }
    }
    #expect(lines > 1000, "the sources were not found")
  }

  @Test func projectionsAreNotBuiltOnKafka() throws {
    for target in try PackageGraph.shared.get().targets where target.layer == .projections {
      let kafka = target.dependencies.filter { $0.hasPrefix("Kafka") || $0 == "CRdkafka" }
      #expect(kafka.isEmpty, "\(target.name) depends on \(kafka)")
    }
  }

  @Test func sourcesImportOnlyDeclaredAndAllowedModules() throws {
    let package = try PackageGraph.shared.get()
    // Compiling the pattern takes longer than reading a file.
    let importLine = Self.importLine
    var filesRead = 0
    for target in package.targets where target.layer != .system {
      let modules = target.modules
      for file in try target.swiftFiles(in: package.root) {
        filesRead += 1
        for name in try imports(of: file, importLine) {
          if ImportRules.languageModules.contains(name) { continue }
          if target.layer == .tests && ImportRules.testModules.contains(name) { continue }
          let declared = modules.contains(name)
          #expect(
            declared, "\(file.lastPathComponent) in \(target.name) imports \(name), which it does not declare"
          )
          if let imported = package.target(named: name),
            let reason = ImportRules.objection(to: target, importing: imported)
          {
            Issue.record("\(file.lastPathComponent) in \(target.name) imports \(name): \(reason)")
          }
        }
      }
    }
    #expect(filesRead > 20, "the sources were not found")
  }

  @Test(
    arguments: [
      ("JSON", "Platform/JSON", "EventLog", "Log/EventLog"),
      ("EventLog", "Log/EventLog", "HTTPServer", "Platform/HTTPServer"),
      ("EventLog", "Log/EventLog", "Projections", "Projections/Projections"),
      ("Needles", "DataPlane/Needles", "EventLog", "Log/EventLog"),
      ("Sync", "Projections/Sync", "HTTPServer", "Platform/HTTPServer"),
      ("Sync", "Projections/Sync", "SyncGateway", "Gateways/Sync/SyncGateway"),
      ("SyncGateway", "Gateways/Sync/SyncGateway", "VolumeGateway", "Gateways/Volume/VolumeGateway"),
      ("VolumeGateway", "Gateways/Volume/VolumeGateway", "SyncProtocol", "Gateways/Sync/SyncProtocol"),
      ("JSON", "Platform/JSON", "Runtime", "Platform/Runtime"),
      ("Runtime", "Platform/Runtime", "HTTPServer", "Platform/HTTPServer"),
      ("AdminGateway", "Gateways/Admin/AdminGateway", "Node", "Program/Node"),
      ("FileService", "Services/FileService", "FilesProtocol", "Gateways/Files/FilesProtocol"),
      ("FileService", "Services/FileService", "GRPC", "Platform/GRPC"),
      ("Namespace", "Projections/Namespace", "FileService", "Services/FileService"),
      ("Membership", "Cluster/Membership", "Topology", "Projections/Domains/Topology"),
      ("DeclaredProjections", "Projections/Declared/DeclaredProjections", "KafkaLog", "Log/KafkaLog"),
      ("Capture", "Projections/Domains/Capture", "KafkaClient", "Log/KafkaClient"),
    ])
  func rejectsForbiddenImports(from: String, fromPath: String, to: String, toPath: String) {
    let source = PackageTarget(name: from, path: "Sources/\(fromPath)", dependencies: [])
    let destination = PackageTarget(name: to, path: "Sources/\(toPath)", dependencies: [])
    #expect(ImportRules.objection(to: source, importing: destination) != nil)
  }

  @Test func rejectsImportsOfTestSupport() {
    let source = PackageTarget(name: "EventLog", path: "Sources/Log/EventLog", dependencies: [])
    let destination = PackageTarget(
      name: "SimulatedDisk", path: "Tests/Support/SimulatedDisk", dependencies: [])
    #expect(ImportRules.objection(to: source, importing: destination) != nil)
  }

  @Test(
    arguments: [
      ("varve", "Program/varve", "Commands", "Program/Commands"),
      ("Commands", "Program/Commands", "Node", "Program/Node"),
      ("Node", "Program/Node", "AdminGateway", "Gateways/Admin/AdminGateway"),
      ("SyncGateway", "Gateways/Sync/SyncGateway", "Sync", "Projections/Sync"),
      ("SyncGateway", "Gateways/Sync/SyncGateway", "HTTPServer", "Platform/HTTPServer"),
      ("Sync", "Projections/Sync", "EventLog", "Log/EventLog"),
      ("EventLog", "Log/EventLog", "Disk", "Platform/Disk"),
      ("Membership", "Cluster/Membership", "Etcd", "Platform/Etcd"),
      ("VolumeGateway", "Gateways/Volume/VolumeGateway", "Needles", "DataPlane/Needles"),
      ("VolumeGateway", "Gateways/Volume/VolumeGateway", "VolumeProtocol", "Gateways/Volume/VolumeProtocol"),
      ("HTTPServer", "Platform/HTTPServer", "Runtime", "Platform/Runtime"),
    ])
  func acceptsAllowedImports(from: String, fromPath: String, to: String, toPath: String) {
    let source = PackageTarget(name: from, path: "Sources/\(fromPath)", dependencies: [])
    let destination = PackageTarget(name: to, path: "Sources/\(toPath)", dependencies: [])
    #expect(ImportRules.objection(to: source, importing: destination) == nil)
  }

  /// The modules that a Swift file imports. The search ends at the first declaration, because later lines
  /// that look like imports may belong to a Python program in a string.
  private func imports(of file: URL, _ importLine: Regex<(Substring, Substring)>) throws -> [String] {
    var names: [String] = []
    var rest = try String(contentsOf: file, encoding: .utf8)[...]
    // Line by line, because splitting all files to their ends takes seconds.
    while let start = rest.firstIndex(where: { !$0.isWhitespace }) {
      let text = rest[start...].prefix { $0 != "\n" }
      rest = rest[text.endIndex...]
      if text.hasPrefix("//") || text.hasPrefix("#") { continue }
      guard let match = text.wholeMatch(of: importLine) else { break }
      names.append(String(match.1))
    }
    return names
  }

  private static var importLine: Regex<(Substring, Substring)> {
    /(?:@?\w+(?:\([^)]*\))?\s+)*import\s+(?:(?:struct|class|enum|func|protocol|var|let|typealias)\s+)?(\w+).*/
  }
}
