import Foundation
import TestKit

/// The layers of the source tree, from the lowest.
enum Layer: Comparable {
  case system, platform, log, cluster, dataPlane, projections, services, gateways, program, tests
}

/// One target of the manifest.
struct PackageTarget {
  let name: String
  let path: String
  let dependencies: [String]

  /// The modules that the target may import. Dashes in a target's name are underscores in its module's name.
  var modules: Set<String> { Set(dependencies.map { $0.replacingOccurrences(of: "-", with: "_") }) }

  var layer: Layer {
    let parts = path.split(separator: "/")
    if parts.first == "Tests" { return .tests }
    if path.hasPrefix("Sources/Platform/System/") { return .system }
    return switch parts.dropFirst().first {
    case "Platform": .platform
    case "Log": .log
    case "Cluster": .cluster
    case "DataPlane": .dataPlane
    case "Projections": .projections
    case "Services": .services
    case "Gateways": .gateways
    default: .program
    }
  }

  /// The folder of a gateway's protocol family, such as `Sources/Gateways/Kafka`.
  var family: [Substring] { path.split(separator: "/").dropLast() }

  func swiftFiles(in root: URL) throws -> [URL] {
    let folder = root.appendingPathComponent(path)
    guard let walk = FileManager.default.enumerator(at: folder, includingPropertiesForKeys: nil) else {
      throw CocoaError(.fileReadNoSuchFile, userInfo: [NSFilePathErrorKey: folder.path])
    }
    return walk.compactMap { $0 as? URL }.filter { $0.pathExtension == "swift" }
  }
}

/// The package's manifest.
struct PackageGraph {
  let root: URL
  let targets: [PackageTarget]

  func target(named name: String) -> PackageTarget? { targets.first { $0.name == name } }

  /// Read once, because SwiftPM compiles the manifest for it.
  static let shared = Result { try read() }

  private static func read() throws -> PackageGraph {
    // A separate scratch folder: the package's own is locked by the running `swift test`.
    let scratch = try TemporaryFolder()
    let json = try InteropProgram.run(
      "env",
      [
        "VARVE_TARGETS=all", "swift", "package", "--package-path", Repository.root.path, "--scratch-path",
        scratch.path, "dump-package",
      ])
    let manifest = try JSONDecoder().decode(Manifest.self, from: json)
    return PackageGraph(
      root: Repository.root,
      targets: manifest.targets.map { target in
        PackageTarget(
          name: target.name, path: target.path ?? "Sources/\(target.name)",
          dependencies: target.dependencies.compactMap(\.name))
      })
  }

  private struct Manifest: Decodable {
    let targets: [Entry]
    struct Entry: Decodable {
      let name: String
      let path: String?
      let dependencies: [Edge]
    }
    struct Edge: Decodable {
      // SwiftPM writes {"byName": ["Bytes", null]} or {"target": ["Bytes", null]}.
      let byName: [String?]?
      let target: [String?]?
      var name: String? { (byName ?? target)?.first ?? nil }
    }
  }
}

/// The imports that are allowed; docs/internals/architecture.md has the reasons.
enum ImportRules {
  /// Modules of the language and the C library; Foundation is not among them.
  static let languageModules: Set<String> = [
    "Swift", "Glibc", "Synchronization", "_Concurrency", "PackageDescription",
  ]
  /// Modules that only tests may import.
  static let testModules: Set<String> = ["Testing", "Foundation", "XCTest"]

  /// Levels within Platform: a target imports only targets of lower levels.
  static let platformLevels: [[String]] = [
    ["Core"],
    ["JSON", "CBOR", "XML", "Configuration", "Runtime", "Images"],
    ["Crypto", "Protobuf", "Disk", "CommandLine", "Observability", "HTTP"],
    ["TLS", "LibP2P"],
    ["HTTPServer", "HTTPClient", "MySQL", "Redis"],
    ["WebSocket", "GRPC", "S3", "Identity", "OTLP"],
    ["Etcd"],
  ]

  /// Targets that serve clients. Nothing between the platform and the gateways imports them.
  static let serverTargets: Set<String> = ["HTTPServer", "WebSocket", "GRPC"]
  /// Clients of other servers. The cluster and the services may import them too.
  static let clientTargets: Set<String> = ["TLS", "HTTPClient", "MySQL", "Redis", "S3", "Identity", "Etcd"]

  /// The reason why an import is forbidden; nil when it is allowed.
  static func objection(to source: PackageTarget, importing destination: PackageTarget) -> String? {
    if destination.layer > source.layer { return "imports go to lower layers" }
    if source.path == destination.path || destination.layer == .system { return nil }
    switch source.layer {
    case .system, .program, .tests: return nil
    case .platform:
      guard let from = level(of: source), let to = level(of: destination) else {
        return "both need a level in ImportRules.platformLevels"
      }
      return from > to ? nil : "within Platform, imports go to lower levels (\(from) to \(to))"
    case .log: return objection(to: source, importing: destination, from: [.platform, .log])
    case .cluster: return objection(to: source, importing: destination, from: [.platform, .log, .cluster])
    case .dataPlane: return objection(to: source, importing: destination, from: [.platform, .dataPlane])
    case .projections:
      if destination.name.hasPrefix("Kafka") {
        return "projections read Kafka only through the log's protocols"
      }
      return objection(to: source, importing: destination, from: [.platform, .log, .cluster, .projections])
    case .services:
      return objection(
        to: source, importing: destination,
        from: [.platform, .log, .cluster, .dataPlane, .projections, .services])
    case .gateways:
      let isForeign = destination.layer == .gateways && source.family != destination.family
      return isForeign ? "a gateway imports no gateway of another protocol" : nil
    }
  }

  private static func level(of target: PackageTarget) -> Int? {
    platformLevels.firstIndex { $0.contains(target.name) }
  }

  private static func objection(
    to source: PackageTarget, importing destination: PackageTarget, from allowed: [Layer]
  ) -> String? {
    if serverTargets.contains(destination.name) {
      return "layers below the gateways do not serve clients"
    }
    if clientTargets.contains(destination.name) && ![.cluster, .services].contains(source.layer) {
      return "the log, the data plane and the projections use no other servers"
    }
    return allowed.contains(destination.layer) ? nil : "imports go to lower layers"
  }
}
