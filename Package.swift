// swift-tools-version: 6.2
// Every target with the targets that it may import. Imports point one way: Commands → Gateways → Projections → Log →
// Platform. docs/internals/architecture.md says why; Tests/Program/ArchitectureTests fails on an edge that points the other way.

import PackageDescription

/// The compiler settings of every Swift target.
let rules: [SwiftSetting] = [
  .enableUpcomingFeature("ExistentialAny"),
  .enableUpcomingFeature("InternalImportsByDefault"),
  .enableUpcomingFeature("MemberImportVisibility"),
  .enableUpcomingFeature("NonisolatedNonsendingByDefault"),
  .enableExperimentalFeature("Lifetimes"),
  .treatAllWarnings(as: .error),
]

/// The quick profile optimizes only these modules, through which every byte passes. scripts/build chooses the profile.
let alwaysOptimized: Set = ["Core", "ErasureCoding", "HTTP", "JSON", "Protobuf", "Runtime"]
let isQuick = Context.environment["VARVE_PROFILE"] == "quick"

/// The test targets of `make test` and of a plain `swift test`: the rules of the log, replication, the engine and each domain.
let basicTests = [
  "AccessTests", "BangumiTests", "CaptureTests", "ClusterTests", "DeclarationsTests", "LogTests",
  "NamespaceTests", "ProjectionsTests", "ReplicationRulesTests", "SyncTests", "VolumesTests",
]

/// The level of a module in the optimized profile. Optimizing takes three quarters of the compiler's time, so it is kept for code
/// that runs often: docs/internals/building.md.
enum Optimization: String {
  /// For code that runs for each byte or record, or for each of very many requests.
  case speed = "-O"
  /// For code that mostly waits for other servers, or leaves its work to faster modules.
  case size = "-Osize"
  /// For code that runs at the start, on an operator's command, or in tests.
  case off = "-Onone"
}

/// The targets that tests import with `@testable`. Tests link the same modules as the program, so that everything is compiled
/// once. Other targets do without `-enable-testing`, which costs some code and some checks of exclusive access.
let testable: Set = [
  "Bangumi", "BangumiGateway", "BangumiWorkers", "Chunks", "Cluster", "Commands", "Crypto", "Database",
  "DeclaredProjections", "FileService",
  "FilesHTTP", "GRPC", "HTTPClient", "Images", "JSON", "KafkaGateway", "KafkaLog", "KafkaProtocol", "LibP2P",
  "Log",
  "log-crash-probe", "MySQL", "MySQLCapture", "Needles", "Node", "Observability", "ClusterCalls",
  "Projections",
  "Protobuf",
  "protoc-gen-varve", "Redis", "Runtime", "S3", "SyncGateway", "TLS", "VolumeGateway", "WebConsole",
  "WebSocket", "websocket-probe",
]

/// The compiler settings of a target.
func settings(_ name: String, _ optimization: Optimization, isForTests: Bool = false) -> [SwiftSetting] {
  let optimization = isQuick && !alwaysOptimized.contains(name) ? .off : optimization
  // The compiler's checks of its own intermediate code take 7 % of its time, and do not change its output.
  var flags = [optimization.rawValue, "-Xfrontend", "-disable-llvm-verify", "-Xfrontend", "-sil-verify-none"]
  if isQuick { flags.append("-DQUICK") }
  // Debug information takes another eighth, and an unoptimized check that fails names its line without it. SwiftPM puts `-g` after
  // our flags, so only an option of the frontend overrides it.
  if isQuick || isForTests { flags += ["-Xfrontend", "-gnone"] }
  // Otherwise a second compiler process checks the module's types again, to emit its interface a little sooner.
  if optimization == .off { flags.append("-no-emit-module-separately-wmo") }
  if testable.contains(name) { flags.append("-enable-testing") }
  // Testing keeps the compiler from proving those checks unnecessary, and here they would run for each value of each row.
  // Debug builds still have them.
  if name == "Database" { flags.append("-enforce-exclusivity=unchecked") }
  return rules + [.unsafeFlags(flags, .when(configuration: .release))]
}

/// A library in `Sources/<layer>/<name>`, or in `Sources/<name>` if it is a layer by itself.
func library(
  _ name: String, in layer: String? = nil, _ optimization: Optimization, _ dependencies: [Target.Dependency]
) -> Target {
  .target(
    name: name, dependencies: dependencies, path: layer.map { "Sources/\($0)/\(name)" },
    swiftSettings: settings(name, optimization))
}

/// A library of generic code that optimized builds specialize in its callers: one flag instead of `@inlinable` on every
/// declaration.
func specializable(_ name: String, in layer: String, _ dependencies: [Target.Dependency]) -> Target {
  let target = library(name, in: layer, .speed, dependencies)
  if isQuick { return target }
  target.swiftSettings?.append(.unsafeFlags(["-cross-module-optimization"], .when(configuration: .release)))
  return target
}

/// A C library of the distribution, found by pkg-config.
func system(_ name: String, pkgConfig: String, debian: String) -> Target {
  .systemLibrary(
    name: name, path: "Sources/Platform/System/\(name)", pkgConfig: pkgConfig,
    providers: [.apt([debian])])
}

/// A test target in `Tests/<layer>/<name>`.
func tests(_ name: String, in layer: String, _ dependencies: [Target.Dependency]) -> Target {
  .testTarget(
    name: name, dependencies: dependencies, path: "Tests/\(layer)/\(name)",
    swiftSettings: settings(name, .off, isForTests: true),
    linkerSettings: [.unsafeFlags(["-use-ld=lld"])])
}

/// Code that several test targets share, in `Tests/Support/<name>`. It is optimized if benchmarks measure it, or if tests spend
/// their time in it.
func support(_ name: String, _ optimization: Optimization, _ dependencies: [Target.Dependency])
  -> Target
{
  .target(
    name: name, dependencies: dependencies, path: "Tests/Support/\(name)",
    swiftSettings: settings(name, optimization, isForTests: true))
}

/// An executable that tests start, in `Tests/Probes/<folder>`.
func probe(
  _ name: String, _ folder: String, _ optimization: Optimization, _ dependencies: [Target.Dependency]
) -> Target {
  .executableTarget(
    name: name, dependencies: dependencies, path: "Tests/Probes/\(folder)",
    swiftSettings: settings(name, optimization, isForTests: true),
    linkerSettings: [.unsafeFlags(["-use-ld=lld"])])
}

/// The fuzz targets: one libFuzzer program. Only its own code reports coverage, unless the whole build has `--sanitize=fuzzer`.
func fuzzTargets(_ dependencies: [Target.Dependency]) -> Target {
  .executableTarget(
    name: "fuzz", dependencies: dependencies, path: "Tests/Fuzz/Sources",
    swiftSettings: settings("fuzz", .off) + [
      .enableExperimentalFeature("Extern"), .unsafeFlags(["-sanitize=fuzzer"]),
    ],
    linkerSettings: [.unsafeFlags(["-sanitize=fuzzer", "-use-ld=lld"])])
}

/// Image resizing needs libgd; `VARVE_IMAGES=0` builds without it.
let hasImages = Context.environment["VARVE_IMAGES"] != "0"

let systemLibraries: [Target] = [
  system("COpenSSL", pkgConfig: "openssl", debian: "libssl-dev"),
  system("CIsal", pkgConfig: "libisal", debian: "libisal-dev"),
  system("CYaml", pkgConfig: "yaml-0.1", debian: "libyaml-dev"),
  system("CLz4", pkgConfig: "liblz4", debian: "liblz4-dev"),
  system("CSnappy", pkgConfig: "snappy", debian: "libsnappy-dev"),
  system("CZstd", pkgConfig: "libzstd", debian: "libzstd-dev"),
  system("CExpat", pkgConfig: "expat", debian: "libexpat1-dev"),
  system("CXXHash", pkgConfig: "libxxhash", debian: "libxxhash-dev"),
  system("CZlib", pkgConfig: "zlib", debian: "zlib1g-dev"),
  system("CRdkafka", pkgConfig: "rdkafka", debian: "librdkafka-dev"),
  system("CPcre2", pkgConfig: "libpcre2-8", debian: "libpcre2-dev"),
  system("CNghttp2", pkgConfig: "libnghttp2", debian: "libnghttp2-dev"),
  // Their pkg-config files have flags that SwiftPM refuses, and none that is needed.
  .systemLibrary(name: "CGD", path: "Sources/Platform/System/CGD", providers: [.apt(["libgd-dev"])]),
  .systemLibrary(
    name: "CUtf8proc", path: "Sources/Platform/System/CUtf8proc", providers: [.apt(["libutf8proc-dev"])]),
  system("CFuse", pkgConfig: "fuse3", debian: "libfuse3-dev"),
  system("CSQLite", pkgConfig: "sqlite3", debian: "libsqlite3-dev"),
  system("CPostgres", pkgConfig: "libpq", debian: "libpq-dev"),
  .systemLibrary(
    name: "CPgQuery", path: "Sources/Platform/System/CPgQuery", providers: [.apt(["libpg-query-dev"])]),
  .systemLibrary(name: "CMalloc", path: "Sources/Platform/System/CMalloc"),
  .target(name: "CLinux", path: "Sources/Platform/System/CLinux"),
  .target(
    name: "CMappedCoding", dependencies: ["CIsal"], path: "Sources/Platform/System/CMappedCoding"),
]

let platform: [Target] = [
  library("Core", in: "Platform", .speed, ["CIsal"]),
  library("JSON", in: "Platform", .speed, ["Core"]),
  library("CBOR", in: "Platform", .speed, ["Core"]),
  library("XML", in: "Platform", .size, ["CExpat", "Core"]),
  library("Protobuf", in: "Platform", .speed, ["Core", "JSON"]),
  library("Crypto", in: "Platform", .speed, ["COpenSSL", "Core", "JSON"]),
  library("Runtime", in: "Platform", .speed, ["CLinux", "Core"]),
  library("Disk", in: "Platform", .speed, ["CLinux", "Core", "Runtime"]),
  library("Configuration", in: "Platform", .size, ["Core", "CYaml"]),
  library("CommandLine", in: "Platform", .off, ["Core", "Runtime"]),
  library("Observability", in: "Platform", .speed, ["CLinux", "Core", "Runtime"]),
  library("TLS", in: "Platform", .speed, ["COpenSSL", "Core", "Crypto", "Runtime"]),
  library("LibP2P", in: "Platform", .speed, ["Core", "Crypto", "Protobuf", "Runtime"]),
  library("Images", in: "Platform", .size, ["Core"] + (hasImages ? ["CGD"] : [])),
  library("HTTP", in: "Platform", .speed, ["CNghttp2", "Core", "CZlib", "CZstd", "Runtime"]),
  library("HTTPServer", in: "Platform", .speed, ["Core", "HTTP", "JSON", "Observability", "Runtime", "TLS"]),
  library("HTTPClient", in: "Platform", .size, ["Core", "HTTP", "Observability", "Runtime", "TLS"]),
  library(
    "WebSocket", in: "Platform", .speed, ["Core", "Crypto", "HTTP", "HTTPServer", "Runtime", "TLS"]),
  library(
    "GRPC", in: "Platform", .speed,
    ["Core", "HTTP", "HTTPClient", "HTTPServer", "Observability", "Protobuf", "Runtime", "TLS"]),
  library(
    "Identity", in: "Platform", .speed,
    ["Core", "Crypto", "Disk", "HTTP", "HTTPClient", "JSON", "Observability", "Runtime"]),
  library("MySQL", in: "Platform", .speed, ["Core", "Crypto", "CZlib", "CZstd", "Runtime", "TLS"]),
  library("Redis", in: "Platform", .size, ["Core", "Runtime", "TLS"]),
  library(
    "S3", in: "Platform", .size,
    ["Core", "Crypto", "HTTP", "HTTPClient", "Observability", "Runtime", "TLS", "XML"]),
  library(
    "Etcd", in: "Platform", .off,
    [
      "COpenSSL", "Core", "Crypto", "Disk", "GRPC", "HTTPClient", "Observability", "Protobuf", "Runtime",
      "TLS",
    ]),
]

let log: [Target] = [
  library(
    "Log", in: "Log", .speed,
    [
      "CLz4", "Core", "Crypto", "CSnappy", "CZlib", "CZstd", "Disk", "JSON", "Observability", "Protobuf",
      "Runtime",
    ]),
  library(
    "LogReplication", in: "Log", .size,
    ["Core", "Crypto", "LibP2P", "Log", "Observability", "Protobuf", "Runtime"]),
  library("LogClient", in: "Log", .size, ["Core", "GRPC", "Log", "Protobuf", "Runtime"]),
  library("KafkaClient", in: "Log", .size, ["Core", "CRdkafka", "Log", "Observability", "Runtime"]),
  library(
    "KafkaLog", in: "Log", .size,
    [
      "Core", "Crypto", "KafkaClient", "LibP2P", "Log", "LogReplication", "Observability", "Protobuf",
      "Runtime",
    ]),
  library(
    "KafkaBridge", in: "Log", .size, ["Core", "JSON", "KafkaClient", "Log", "Observability", "Runtime"]),
]

let cluster: [Target] = [
  library(
    "ClusterCalls", in: "Cluster", .speed,
    ["CBOR", "Core", "LibP2P", "LogReplication", "Observability", "Protobuf", "Runtime"])
]

let dataPlane: [Target] = [
  library("ErasureCoding", in: "DataPlane", .speed, ["CIsal", "CMappedCoding", "Core", "Runtime"]),
  library(
    "Chunks", in: "DataPlane", .speed,
    ["Core", "Crypto", "Disk", "ErasureCoding", "JSON", "Observability", "Protobuf", "Runtime"]),
  library(
    "Needles", in: "DataPlane", .speed, ["Core", "Disk", "ErasureCoding", "JSON", "Protobuf", "Runtime"]),
]

let projections: [Target] = [
  library(
    "Database", in: "Projections", .speed,
    ["COpenSSL", "Core", "CPostgres", "Crypto", "CSQLite", "JSON", "Observability", "Runtime"]),
  specializable(
    "Projections", in: "Projections",
    ["Core", "Database", "Disk", "Log", "Observability", "Protobuf", "Runtime"]),
  library(
    "Capture", in: "Projections", .speed,
    [
      "CBOR", "Core", "Crypto", "Database", "JSON", "Log", "Observability", "Projections", "Protobuf",
      "Runtime",
    ]),
  library(
    "Bangumi", in: "Projections", .size,
    ["Capture", "Core", "CUtf8proc", "CZlib", "Database", "JSON", "Log", "Projections", "Protobuf"]),
  library(
    "Access", in: "Projections", .off,
    ["Core", "Crypto", "Database", "JSON", "Log", "Projections", "Protobuf"]),
  library("Cluster", in: "Projections", .off, ["Core", "Database", "Log", "Projections", "Protobuf"]),
  library(
    "Namespace", in: "Projections", .speed,
    ["Core", "Database", "Disk", "Log", "Projections", "Protobuf", "Runtime"]),
  library("Volumes", in: "Projections", .size, ["Core", "Database", "Log", "Projections", "Protobuf"]),
  library(
    "Sync", in: "Projections", .speed,
    ["CBOR", "Core", "Crypto", "Database", "Log", "Projections", "Protobuf", "Runtime"]),
  library(
    "SQLSubset", in: "Projections", .off,
    ["Core", "CPgQuery", "Database", "JSON"]),
  library(
    "EventFields", in: "Projections", .speed,
    ["Core", "Crypto", "Database", "JSON", "Log", "Protobuf", "Runtime"]),
  library(
    "Publishing", in: "Projections", .size,
    [
      "Core", "Crypto", "Database", "Disk", "EventFields", "JSON", "Log", "Observability", "Projections",
      "Runtime",
    ]),
  library(
    "Declarations", in: "Projections", .off,
    [
      "CommandLine", "Core", "Crypto", "Database", "EventFields", "JSON", "Log", "Projections", "Protobuf",
      "Publishing", "SQLSubset",
    ]),
  library(
    "DeclaredProjections", in: "Projections", .size,
    [
      "Capture", "Core", "Database", "Declarations", "Disk", "EventFields", "Log", "Observability",
      "Projections",
      "Protobuf", "Publishing", "Runtime", "SQLSubset",
    ]),
]

let services: [Target] = [
  library(
    "Backup", in: "Services", .size,
    ["CommandLine", "Core", "CXXHash", "Disk", "Log", "Needles", "Runtime", "S3"]),
  library("Damage", in: "Services", .size, ["Core", "Disk", "Observability", "Runtime"]),
  library("FileInterface", in: "Services", .speed, ["Cluster", "Core", "Disk", "Namespace", "Runtime"]),
  library(
    "FileService", in: "Services", .speed,
    [
      "Chunks", "Cluster", "CommandLine", "Core", "Crypto", "Damage", "Database", "Disk", "FileInterface",
      "Log", "Namespace", "Observability", "Projections", "Protobuf", "Runtime",
    ]),
  library(
    "BangumiStore", in: "Services", .size,
    ["Bangumi", "Capture", "Core", "Database", "KafkaClient", "Log", "MySQL", "Projections", "Runtime"]),
  library(
    "BangumiWorkers", in: "Services", .size,
    [
      "Bangumi", "Capture", "Core", "HTTP", "HTTPClient", "JSON", "KafkaClient", "Log", "MySQL",
      "Observability", "Projections", "Protobuf", "Redis", "Runtime", "S3",
    ]),
  library(
    "MySQLCapture", in: "Services", .speed,
    ["Capture", "Core", "KafkaClient", "Log", "MySQL", "Observability", "Projections", "Protobuf", "Runtime"]),
  library(
    "RecordStreams", in: "Services", .speed,
    ["Capture", "CommandLine", "Core", "JSON", "Log", "Protobuf", "Runtime"]),
]

let gateways: [Target] = [
  library(
    "AdminGateway", in: "Gateways/Admin", .size,
    [
      "CommandLine", "Core", "Crypto", "HTTP", "HTTPClient", "HTTPServer", "JSON", "Log", "Observability",
      "Runtime", "TLS",
    ]),
  library(
    "LogGateway", in: "Gateways/Log", .size,
    ["CBOR", "Core", "Crypto", "GRPC", "Log", "LogClient", "Protobuf", "Runtime"]),
  library("KafkaProtocol", in: "Gateways/Kafka", .speed, ["Core"]),
  library(
    "KafkaGateway", in: "Gateways/Kafka", .speed,
    ["Core", "CPcre2", "Crypto", "Disk", "KafkaProtocol", "Log", "Observability", "Runtime", "TLS"]),
  library(
    "BangumiGateway", in: "Gateways/Bangumi", .size,
    [
      "Bangumi", "BangumiStore", "BangumiWorkers", "Capture", "Core", "Database", "GRPC", "HTTP",
      "HTTPServer", "JSON", "Log", "Observability", "Projections", "Protobuf", "Redis", "Runtime",
    ]),
  library("VolumeProtocol", in: "Gateways/Volume", .size, ["Core", "GRPC", "Protobuf"]),
  library(
    "VolumeGateway", in: "Gateways/Volume", .speed,
    [
      "Core", "Crypto", "CXXHash", "Damage", "Disk", "GRPC", "HTTP", "HTTPClient", "HTTPServer", "Identity",
      "Images",
      "JSON", "Needles", "Observability", "Projections", "Protobuf", "Runtime", "S3", "TLS", "VolumeProtocol",
      "Volumes",
    ]),
  library(
    "FilesProtocol", in: "Gateways/Files", .speed,
    ["Core", "Crypto", "Disk", "FileInterface", "GRPC", "Log", "Namespace", "Protobuf", "Runtime"]),
  library(
    "FilesClient", in: "Gateways/Files", .size,
    [
      "Core", "Crypto", "Disk", "FileInterface", "FilesProtocol", "GRPC", "HTTP", "Namespace",
      "Observability", "Protobuf", "Runtime", "TLS",
    ]),
  library(
    "FilesGateway", in: "Gateways/Files", .speed,
    [
      "Cluster", "Core", "Crypto", "Disk", "FileInterface", "FilesProtocol", "GRPC", "HTTP", "HTTPServer",
      "Log", "Namespace", "Observability", "Protobuf", "Runtime", "TLS",
    ]),
  library(
    "FilesHTTP", in: "Gateways/Files", .size,
    [
      "Core", "Crypto", "Disk", "FileInterface", "FilesProtocol", "HTTP", "HTTPServer", "JSON", "Log",
      "Namespace",
      "Observability", "Runtime", "XML",
    ]),
  library(
    "Mount", in: "Gateways/Files", .speed,
    ["CFuse", "Core", "Disk", "FileInterface", "Namespace", "Observability", "Runtime"]),
  library(
    "SyncProtocol", in: "Gateways/Sync", .speed, ["CBOR", "Core", "Crypto", "JSON", "Protobuf", "Sync"]),
  library(
    "SyncGateway", in: "Gateways/Sync", .speed,
    [
      "CBOR", "Core", "Crypto", "Database", "Disk", "HTTP", "HTTPClient", "HTTPServer", "Identity", "JSON",
      "Log", "Observability", "Projections", "Runtime", "S3", "Sync", "SyncProtocol", "TLS", "WebSocket",
    ]),
  library(
    "TablesGateway", in: "Gateways/Tables", .speed,
    [
      "Core", "Database", "Disk", "EventFields", "HTTP", "HTTPServer", "JSON", "Log", "Observability",
      "Projections", "Publishing", "Runtime", "SQLSubset",
    ]),
]

let node: [Target] = [
  library(
    "Node", .off,
    [
      "Access", "AdminGateway", "Backup", "Bangumi", "BangumiGateway", "BangumiStore", "BangumiWorkers",
      "Capture",
      "CBOR", "Chunks", "Cluster", "CMalloc", "CommandLine", "Configuration", "Core", "Crypto", "Damage",
      "Database", "Declarations", "DeclaredProjections", "Disk", "Etcd", "EventFields",
      "FileInterface",
      "FilesClient", "FileService", "FilesGateway", "FilesHTTP", "FilesProtocol",
      "GRPC",
      "HTTP", "HTTPClient", "HTTPServer", "Identity", "JSON", "KafkaBridge", "KafkaClient", "KafkaGateway",
      "KafkaLog", "LibP2P", "Log", "LogClient", "LogGateway", "LogReplication", "Mount", "MySQL",
      "MySQLCapture", "Namespace", "Needles",
      "Observability", "ClusterCalls", "Projections", "Protobuf", "Publishing", "RecordStreams", "Redis",
      "Runtime", "S3",
      "SQLSubset", "Sync", "SyncGateway", "SyncProtocol", "TablesGateway", "TLS", "VolumeGateway",
      "VolumeProtocol", "Volumes",
    ])
]

let programs: [Target] = [
  .target(name: "WebConsoleAssets", exclude: ["Files"]),
  library(
    "WebConsole", .off,
    [
      "AdminGateway", "CommandLine", "Configuration", "Core", "Crypto", "Declarations", "DeclaredProjections",
      "FileService", "HTTP", "HTTPServer", "JSON", "KafkaGateway", "Log", "Node", "Observability",
      "Projections", "RecordStreams", "Runtime", "WebConsoleAssets",
    ]),
  library(
    "Commands", .off,
    [
      "AdminGateway", "Backup", "Chunks", "Cluster", "CommandLine", "Configuration", "Core", "Crypto",
      "Database",
      "Declarations", "DeclaredProjections", "Disk", "EventFields", "FileService",
      "FilesProtocol", "GRPC", "HTTP", "HTTPClient", "JSON",
      "KafkaBridge", "Log", "Mount", "Namespace", "Node", "Observability", "Projections",
      "Protobuf", "Publishing", "RecordStreams", "Runtime", "TLS", "Volumes",
    ]),
  // A release build contains Swift's runtime, so that it runs without the toolchain.
  .executableTarget(
    name: "varve", dependencies: ["Commands", "WebConsole"], swiftSettings: settings("varve", .off),
    linkerSettings: [
      .unsafeFlags(["-static-stdlib"] + (isQuick ? ["-use-ld=lld"] : []), .when(configuration: .release))
    ]),
  .executableTarget(
    name: "protoc-gen-varve", dependencies: ["Core", "Protobuf"],
    swiftSettings: settings("protoc-gen-varve", .off)),
]

let suites: [Target] = [
  tests(
    "AdminGatewayTests", in: "Gateways",
    [
      "AdminGateway", "CommandLine", "Core", "HTTP", "HTTPClient", "HTTPServer", "JSON", "Log",
      "Observability", "Runtime", "TestKit",
    ]),
  tests("ArchitectureTests", in: "Program", ["TestKit"]),
  tests(
    "CaptureTests", in: "Projections",
    [
      "Capture", "Core", "Database", "DomainTestKit", "Log", "Observability", "Projections", "Protobuf",
      "Runtime", "TestKit",
    ]),
  tests(
    "BangumiTests", in: "Projections",
    [
      "Bangumi", "Capture", "CBOR", "Core", "Database", "DomainTestKit", "Log", "MySQL", "MySQLCapture",
      "Projections", "Runtime", "TestKit",
    ]),
  tests("BangumiGatewayTests", in: "Gateways", ["Bangumi", "BangumiGateway", "Core", "HTTP"]),
  tests("CBORTests", in: "Platform", ["CBOR", "Core", "JSON", "Protobuf", "TestKit"]),
  tests(
    "ChunksTests", in: "DataPlane",
    [
      "Chunks", "Core", "Disk", "ErasureCoding", "JSON", "Observability", "Runtime", "SimulatedDisk",
      "TestKit",
    ]),
  tests(
    "ClusterTests", in: "Projections",
    ["Cluster", "Core", "Database", "DomainTestKit", "Log", "Projections", "Protobuf", "Runtime", "TestKit"]),
  tests(
    "AccessTests", in: "Projections",
    ["Access", "Core", "Crypto", "Database", "DomainTestKit", "Log", "Projections"]),
  tests("CommandLineTests", in: "Platform", ["CommandLine", "Core", "Runtime", "TestKit"]),
  tests("ConfigurationTests", in: "Platform", ["Configuration"]),
  tests("CoreTests", in: "Platform", ["Core", "TestKit"]),
  tests("CryptoTests", in: "Platform", ["Core", "Crypto", "JSON", "Runtime", "TestKit"]),
  tests("DatabaseTests", in: "Projections", ["Core", "Database", "Runtime", "TestKit"]),
  tests("IdentityTests", in: "Platform", ["Core", "Crypto", "Identity", "JSON"]),
  tests("DoSTests", in: "Program", ["Core", "dos-probe", "HTTP", "IdleClients", "TestKit"]),
  tests(
    "EtcdTests", in: "Platform",
    ["Core", "Crypto", "Disk", "Etcd", "etcd-probe", "Observability", "Runtime", "TestKit", "TLS"]),
  tests("ErasureCodingTests", in: "DataPlane", ["CIsal", "Core", "ErasureCoding", "Runtime", "TestKit"]),
  tests(
    "FileServiceTests", in: "Services",
    [
      "Chunks", "Cluster", "Core", "Damage", "Database", "Disk", "DomainTestKit", "FileInterface",
      "FileService",
      "FilesTestKit", "Log", "Namespace", "Observability", "Projections", "Runtime", "SimulatedDisk",
      "TestKit",
    ]),
  tests(
    "FilesClientTests", in: "Gateways",
    [
      "Cluster", "Core", "Crypto", "Disk", "FileInterface", "FilesClient", "FileService", "FilesGateway",
      "FilesProtocol", "FilesTestKit", "GRPC", "Log", "Namespace", "Observability", "Runtime", "TestKit",
      "TLS",
    ]),
  tests(
    "FilesHTTPTests", in: "Gateways",
    [
      "Chunks", "Core", "Disk", "DomainTestKit", "FileInterface", "FileService", "FilesHTTP", "FilesProtocol",
      "HTTP", "HTTPServer", "Namespace", "Observability", "Projections", "Runtime", "TestKit", "XML",
    ]),
  tests("DiskTests", in: "Platform", ["Core", "Disk", "Runtime", "SimulatedDisk", "TestKit"]),
  tests(
    "GRPCTests", in: "Platform",
    ["Core", "EchoService", "GRPC", "HTTP", "HTTPServer", "Observability", "Protobuf", "Runtime", "TestKit"]),
  tests(
    "HTTPClientTests", in: "Platform",
    ["Core", "HTTP", "HTTPClient", "HTTPServer", "Observability", "Runtime", "TestKit", "TLS"]),
  tests(
    "HTTPServerTests", in: "Platform",
    ["Core", "HTTP", "HTTPServer", "JSON", "Observability", "Runtime", "TestKit", "TLS"]),
  tests("HTTPTests", in: "Platform", ["Core", "HTTP", "Runtime"]),
  tests("ImagesTests", in: "Platform", ["Core", "Images"]),
  tests("JSONTests", in: "Platform", ["CBOR", "Core", "JSON", "TestKit"]),
  tests(
    "KafkaBridgeTests", in: "Log",
    ["Core", "CRdkafka", "Disk", "KafkaBridge", "KafkaClient", "Log", "Observability", "Runtime", "TestKit"]),
  tests(
    "KafkaGatewayTests", in: "Gateways",
    [
      "Core", "Crypto", "Disk", "KafkaGateway", "KafkaProtocol", "KafkaTestKit", "Log", "Observability",
      "Runtime", "SimulatedDisk", "TestKit",
    ]),
  tests(
    "KafkaLogTests", in: "Log",
    ["Core", "Crypto", "KafkaLog", "LibP2P", "Log", "LogReplication", "Runtime", "TestKit"]),
  tests("KafkaProtocolTests", in: "Gateways", ["Core", "KafkaProtocol", "KafkaTestKit", "TestKit"]),
  tests("LibP2PTests", in: "Platform", ["Core", "Crypto", "LibP2P", "Protobuf", "Runtime", "TestKit"]),
  tests(
    "LogGatewayTests", in: "Gateways",
    [
      "Core", "Disk", "GRPC", "HTTPServer", "Log", "LogClient", "LogGateway", "Observability", "Runtime",
      "TestKit",
    ]),
  tests(
    "LogReplicationTests", in: "Log",
    [
      "Core", "Crypto", "Disk", "LibP2P", "Log", "LogReplication", "Observability", "Protobuf", "Runtime",
      "SimulatedDisk",
      "TestKit",
    ]),
  tests(
    "LogTests", in: "Log",
    [
      "Core", "Disk", "Log", "log-crash-probe", "Observability", "Protobuf", "Runtime", "SimulatedDisk",
      "TestKit",
    ]),
  tests(
    "ClusterCallsTests", in: "Cluster",
    [
      "Core", "Crypto", "LibP2P", "LogReplication", "Observability", "ClusterCalls", "Protobuf", "Runtime",
      "TestKit",
    ]),
  tests(
    "MountTests", in: "Gateways",
    [
      "Core", "Disk", "FileInterface", "FilesTestKit", "Mount", "mount-probe", "Namespace", "Observability",
      "Runtime", "TestKit",
    ]),
  tests(
    "BangumiWorkersTests", in: "Services",
    [
      "Bangumi", "BangumiWorkers", "Core", "Database", "DomainTestKit", "Log", "Observability", "Projections",
      "Runtime", "TestKit",
    ]),
  tests(
    "MySQLCaptureTests", in: "Services",
    ["Capture", "Core", "Log", "MySQL", "MySQLCapture", "Protobuf", "Runtime", "TestKit"]),
  tests("MySQLTests", in: "Platform", ["CBOR", "Core", "Crypto", "MySQL", "Runtime", "TestKit", "TLS"]),
  tests(
    "NamespaceTests", in: "Projections",
    [
      "Core", "Database", "Disk", "DomainTestKit", "Log", "Namespace", "Projections", "Protobuf", "Runtime",
      "TestKit",
    ]),
  tests(
    "NeedlesTests", in: "DataPlane",
    [
      "Core", "Disk", "ErasureCoding", "GRPC", "needle-crash-probe", "Needles", "Observability", "Runtime",
      "SimulatedDisk", "TestKit", "VolumeProtocol",
    ]),
  tests(
    "ObservabilityTests", in: "Platform", ["Core", "lifecycle-probe", "Observability", "Runtime", "TestKit"]),
  tests(
    "ProjectionsTests", in: "Projections",
    [
      "AccountsDomain", "Core", "Database", "Disk", "DomainTestKit", "Log", "Observability",
      "projection-crash-probe",
      "Projections", "Protobuf", "Runtime", "SimulatedDisk", "TestKit",
    ]),
  tests("ProtobufTests", in: "Platform", ["CBOR", "Core", "JSON", "Protobuf", "TestKit"]),
  tests(
    "ProtocGenVarveTests", in: "Program", ["Core", "EchoService", "GRPC", "Protobuf", "protoc-gen-varve"]),
  tests("RedisTests", in: "Platform", ["Core", "Redis"]),
  tests(
    "ReplicationRulesTests", in: "Log",
    ["Core", "Crypto", "LibP2P", "Log", "LogReplication", "Runtime", "TestKit"]),
  tests("RuntimeTests", in: "Platform", ["Core", "Runtime", "TestKit"]),
  tests(
    "S3Tests", in: "Platform",
    [
      "BucketTestKit", "Core", "Crypto", "HTTP", "HTTPClient", "HTTPServer", "Observability", "Runtime", "S3",
      "TestKit", "TLS", "XML",
    ]),
  tests(
    "SyncGatewayTests", in: "Gateways",
    [
      "BucketTestKit", "Core", "Crypto", "Database", "Disk", "DomainTestKit", "HTTP", "HTTPClient",
      "HTTPServer", "Identity", "JSON", "Observability", "Projections", "Runtime", "S3", "SimulatedDisk",
      "Sync", "SyncGateway", "SyncProtocol", "TestKit", "TLS", "TokenTestKit", "WebSocket",
    ]),
  tests("SyncProtocolTests", in: "Gateways", ["CBOR", "Core", "Crypto", "Protobuf", "SyncProtocol"]),
  tests(
    "SyncTests", in: "Projections",
    ["Core", "Crypto", "Database", "DomainTestKit", "Log", "Projections", "Runtime", "Sync"]),
  tests("TLSTests", in: "Platform", ["COpenSSL", "Core", "Crypto", "Runtime", "TestKit", "TLS"]),
  tests(
    "VarveTests", in: "Program",
    [
      "CommandLine", "Commands", "Configuration", "Core", "Disk", "HTTP", "Identity", "Log",
      "Needles", "Node", "Observability", "Projections", "RecordStreams", "Runtime", "Sync", "SyncGateway",
      "TestKit", "VolumeGateway", "WebConsole",
    ]),
  tests(
    "VolumeGatewayTests", in: "Gateways",
    [
      "Core", "Crypto", "Database", "Disk", "DomainTestKit", "HTTP", "Identity", "Images", "JSON", "Log",
      "Needles", "Observability", "Projections", "Runtime", "S3", "SimulatedDisk", "TestKit", "VolumeGateway",
      "VolumeProtocol", "Volumes",
    ]),
  tests(
    "VolumesTests", in: "Projections",
    ["Database", "DomainTestKit", "Log", "Projections", "Runtime", "Volumes"]),
  tests(
    "WebSocketTests", in: "Platform",
    ["Core", "HTTPServer", "Runtime", "TestKit", "TLS", "WebSocket", "websocket-probe"]),
  tests(
    "SQLSubsetTests", in: "Projections",
    ["Core", "Database", "JSON", "Runtime", "SQLSubset", "TestKit"]),
  tests(
    "EventFieldsTests", in: "Projections",
    ["Core", "Database", "EventFields", "JSON", "Log", "Protobuf", "Runtime", "TestKit"]),
  tests(
    "PublishingTests", in: "Projections",
    [
      "Core", "Crypto", "Database", "Disk", "EventFields", "JSON", "Log", "Observability", "Projections",
      "Publishing", "Runtime", "TestKit",
    ]),
  tests(
    "DeclarationsTests", in: "Projections",
    [
      "Core", "Crypto", "Database", "Declarations", "EventFields", "JSON", "Log", "Projections", "Publishing",
      "Runtime", "SQLSubset", "TestKit",
    ]),
  tests(
    "DeclaredProjectionsTests", in: "Projections",
    [
      "Core", "Database", "Declarations", "DeclaredProjections", "Disk", "EventFields", "Log",
      "Observability", "Projections", "Protobuf", "Publishing", "Runtime", "SQLSubset", "TestKit",
    ]),
  tests(
    "TablesGatewayTests", in: "Gateways",
    [
      "Core", "Database", "Disk", "EventFields", "HTTP", "HTTPServer", "JSON", "Log", "Observability",
      "Projections", "Publishing", "Runtime", "SQLSubset", "TablesGateway", "TestKit",
    ]),
  tests(
    "BackupTests", in: "Services", ["Backup", "CommandLine", "Core", "Disk", "Runtime", "SimulatedDisk"]),
  support("TestKit", .size, ["Core", "Disk", "Log", "Observability", "Runtime"]),
  support("EchoService", .speed, ["Core", "GRPC", "Protobuf", "Runtime"]),
  support(
    "AccountsDomain", .off, ["Core", "Database", "Log", "Projections", "Protobuf", "Runtime", "TestKit"]),
  support("BucketTestKit", .off, ["HTTPClient", "Runtime", "S3", "TestKit"]),
  support(
    "DomainTestKit", .off, ["Core", "Database", "Disk", "Log", "Projections", "Runtime", "TestKit"]),
  support("SimulatedDisk", .size, ["CLinux", "Core", "Disk", "Runtime", "TestKit"]),
  support("FilesTestKit", .speed, ["Core", "Disk", "FileInterface", "Namespace", "Runtime", "TestKit"]),
  support("IdleClients", .speed, ["Core", "Runtime", "TestKit", "TLS"]),
  support("KafkaTestKit", .off, ["Core", "KafkaProtocol", "Log", "Runtime"]),
  support(
    "TokenTestKit", .speed, ["Core", "Crypto", "Identity", "JSON", "Sync", "SyncGateway", "SyncProtocol"]),
  // Processes that tests start, signal and kill.
  probe("crypto-release-check", "CryptoReleaseCheck", .speed, ["Core", "Crypto"]),
  probe(
    "dos-probe", "DoSProbe", .off,
    [
      "Core", "EchoService", "GRPC", "HTTP", "HTTPServer", "IdleClients", "Observability", "Runtime",
      "TestKit", "TLS", "WebSocket",
    ]),
  probe("etcd-probe", "EtcdProbe", .off, ["Disk", "Etcd", "Observability", "Runtime", "TLS"]),
  probe("lifecycle-probe", "LifecycleProbe", .off, ["Observability", "Runtime"]),
  probe(
    "log-crash-probe", "LogCrashProbe", .off, ["Core", "Disk", "Log", "Runtime", "SimulatedDisk", "TestKit"]),
  probe(
    "mount-probe", "MountProbe", .off, ["FileInterface", "FilesTestKit", "Mount", "Observability", "Runtime"]),
  probe("needle-crash-probe", "NeedleCrashProbe", .off, ["Core", "Disk", "Needles", "Runtime"]),
  probe(
    "projection-crash-probe", "ProjectionCrashProbe", .off,
    ["AccountsDomain", "Core", "Database", "Disk", "Log", "Projections", "Runtime", "TestKit"]),
  probe(
    "websocket-probe", "WebSocketProbe", .off,
    ["Core", "HTTP", "HTTPServer", "Observability", "Runtime", "TLS", "WebSocket"]),
  fuzzTargets([
    "AdminGateway", "Backup", "Bangumi", "Capture", "CBOR", "Chunks", "CommandLine", "Configuration", "Core",
    "Crypto", "Damage",
    "Database", "Declarations", "DeclaredProjections", "Disk", "EventFields", "FileService", "FilesHTTP",
    "FilesProtocol", "HTTP", "Identity", "Images", "JSON",
    "KafkaLog", "KafkaProtocol", "LibP2P", "Log", "LogGateway", "LogReplication", "MySQL", "MySQLCapture",
    "Namespace",
    "Needles", "Node", "Observability", "ClusterCalls",
    "Projections", "Protobuf", "Publishing", "RecordStreams", "Redis", "Runtime", "S3", "SimulatedDisk",
    "SQLSubset", "Sync",
    "SyncGateway", "SyncProtocol", "TablesGateway", "TestKit", "TLS", "VolumeGateway", "WebConsole",
    "WebSocket", "XML",
  ]),
]

let layers = platform + log + cluster + dataPlane + projections + services + gateways + node
let allTargets = systemLibraries + layers + programs + suites

/// The libraries that the package in Benchmarks/ builds on.
let libraries = layers.map(\.name) + ["EchoService", "IdleClients", "TestKit", "TokenTestKit"]

/// The names of some targets and of all that they depend on.
func withDependencies(_ names: [String], among targets: [Target]) -> Set<String> {
  var (found, pending) = (Set<String>(), names)
  while let name = pending.popLast() {
    guard found.insert(name).inserted else { continue }
    guard let target = targets.first(where: { $0.name == name }) else {
      fatalError("no target is named \(name)")
    }
    for case .byNameItem(let dependency, _) in target.dependencies { pending.append(dependency) }
  }
  return found
}

/// SwiftPM compiles all test targets of a package to run any of them. The package therefore has only the targets that VARVE_TARGETS
/// names, separated by spaces, and those that they need: `VARVE_TARGETS=HTTPTests swift test`.
let requested: [String] =
  switch Context.environment["VARVE_TARGETS"] {
  case nil: programs.map(\.name) + libraries + basicTests
  case "all": allTargets.map(\.name)
  case let names?: names.split(separator: " ").map(String.init)
  }
let included = withDependencies(requested, among: allTargets)

let products: [Product] =
  libraries.map { .library(name: $0, targets: [$0]) } + [.executable(name: "varve", targets: ["varve"])]

let package = Package(
  name: "varve",
  products: products.filter { included.contains($0.name) },
  targets: allTargets.filter { included.contains($0.name) },
  swiftLanguageModes: [.v6],
  cLanguageStandard: .c17
)
