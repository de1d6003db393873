// swift-tools-version: 6.2
// The targets by layers, from the lowest. Each row has a folder, a level of optimization, and the targets that it is built on. A target may
// import those and all that they are built on. docs/internals/architecture.md has the rules, and ArchitectureTests checks them.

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
/// CI does without debug information, which does not change the code.
let hasDebugInformation = !isQuick && Context.environment["DEBUG_INFO"] != "0"
/// A build with a sanitizer has the assertions and waiters of a debug build, and has to export the sanitizer's `malloc`.
let isSanitized = Context.environment["SANITIZED"] == "1"
/// The program exports none of its 100,000 symbols, because each start would read them all.
let staticLinking = isSanitized ? [] : ["-static-stdlib", "-Xlinker", "--no-export-dynamic"]

/// The test targets of `make test` and of a plain `swift test`: the rules of the log, replication, the engine and each domain.
let basicTests = [
  "AccessTests", "BangumiTests", "CaptureTests", "TopologyTests", "DeclarationsTests", "EventLogTests",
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
  "Bangumi", "BangumiGateway", "BangumiWorkers", "CBOR", "Chunks", "ClusterCalls", "Commands", "Crypto",
  "Database",
  "DeclaredProjections", "FileService", "FilesHTTP", "FilesOnCluster", "GRPC", "HTTPClient", "Images", "JSON",
  "KafkaGateway", "KafkaLog", "KafkaProtocol", "LibP2P", "Features", "EventLog", "log-crash-probe",
  "Membership",
  "Mount", "MySQL", "MySQLCapture", "Needles", "Node", "Observability", "Operations", "OTLP", "Projections",
  "Protobuf",
  "protoc-gen-varve", "Redis", "Runtime", "S3", "SyncGateway", "SyncOnCluster", "TLS", "Topology",
  "VolumeGateway", "VolumeServerNode", "WebConsole", "WebSocket", "websocket-probe",
]

/// The compiler settings of a target.
func settings(_ name: String, _ optimization: Optimization, isForTests: Bool = false) -> [SwiftSetting] {
  let optimization = isQuick && !alwaysOptimized.contains(name) ? .off : optimization
  // The compiler's checks of its own intermediate code take 7 % of its time, and do not change its output.
  var flags = [optimization.rawValue, "-Xfrontend", "-disable-llvm-verify", "-Xfrontend", "-sil-verify-none"]
  if isQuick { flags.append("-DQUICK") }
  if isSanitized { flags += ["-DDEBUG", "-assert-config", "Debug"] }
  // Debug information takes another eighth, and an unoptimized check that fails names its line without it. SwiftPM puts `-g` after
  // our flags, so only an option of the frontend overrides it.
  if !hasDebugInformation || isForTests { flags += ["-Xfrontend", "-gnone"] }
  // Otherwise a second compiler process checks the module's types again, to emit its interface a little sooner.
  if optimization == .off { flags.append("-no-emit-module-separately-wmo") }
  // Otherwise the first use of each generic type parses its name and searches all conformances of the program, at every start.
  if !isForTests { flags += ["-Xfrontend", "-disable-concrete-type-metadata-mangled-name-accessors"] }
  if testable.contains(name) { flags.append("-enable-testing") }
  // Testing keeps the compiler from proving those checks unnecessary, and here they would run for each value of each row.
  // Debug builds and builds with a sanitizer still have them.
  if name == "Database" && !isSanitized { flags.append("-enforce-exclusivity=unchecked") }
  // The engine is generic, and is specialized in the domains: one flag instead of `@inlinable` on every declaration.
  if name == "Projections" && !isQuick { flags.append("-cross-module-optimization") }
  return rules + [.unsafeFlags(flags, .when(configuration: .release))]
}

/// A target has the name of its folder.
func name(of path: String) -> String { String(path.reversed().prefix { $0 != "/" }.reversed()) }

/// A library in `Sources/<path>`. Its README.md says what the library is for, its invariants, and where to start reading.
func library(_ path: String, _ optimization: Optimization, on dependencies: Target.Dependency...) -> Target {
  .target(
    name: name(of: path), dependencies: dependencies, path: "Sources/\(path)", exclude: ["README.md"],
    swiftSettings: settings(name(of: path), optimization))
}

/// A C library of the distribution, found by pkg-config.
func system(_ name: String, pkgConfig: String, debian: String) -> Target {
  .systemLibrary(
    name: name, path: "Sources/Platform/System/\(name)", pkgConfig: pkgConfig,
    providers: [.apt([debian])])
}

/// A test target in `Tests/<path>`.
func tests(_ path: String, on dependencies: Target.Dependency...) -> Target {
  .testTarget(
    name: name(of: path), dependencies: dependencies, path: "Tests/\(path)",
    swiftSettings: settings(name(of: path), .off, isForTests: true),
    linkerSettings: [.unsafeFlags(["-use-ld=lld"])])
}

/// Code that several test targets share, in `Tests/Support/<name>`. It is optimized if benchmarks measure it, or if tests spend
/// their time in it.
func support(_ name: String, _ optimization: Optimization, on dependencies: Target.Dependency...)
  -> Target
{
  .target(
    name: name, dependencies: dependencies, path: "Tests/Support/\(name)",
    swiftSettings: settings(name, optimization, isForTests: true))
}

/// An executable that tests start, in `Tests/Probes/<folder>`.
func probe(
  _ name: String, _ folder: String, _ optimization: Optimization, on dependencies: Target.Dependency...
) -> Target {
  .executableTarget(
    name: name, dependencies: dependencies, path: "Tests/Probes/\(folder)",
    swiftSettings: settings(name, optimization, isForTests: true),
    linkerSettings: [.unsafeFlags(["-use-ld=lld"])])
}

/// The fuzz targets: one libFuzzer program. Only its own code reports coverage, unless the whole build has `--sanitize=fuzzer`.
func fuzzTargets(on dependencies: Target.Dependency...) -> Target {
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
  system("CPcre2", pkgConfig: "libpcre2-8", debian: "libpcre2-dev"),
  system("CNghttp2", pkgConfig: "libnghttp2", debian: "libnghttp2-dev"),
  // Their pkg-config files have flags that SwiftPM refuses, and none that is needed.
  .systemLibrary(name: "CGD", path: "Sources/Platform/System/CGD", providers: [.apt(["libgd-dev"])]),
  .systemLibrary(
    name: "CUtf8proc", path: "Sources/Platform/System/CUtf8proc", providers: [.apt(["libutf8proc-dev"])]),
  .systemLibrary(
    name: "CRdkafka", path: "Sources/Platform/System/CRdkafka", providers: [.apt(["librdkafka-dev"])]),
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
  library("Platform/Core", .speed, on: "CIsal"),
  library("Platform/JSON", .speed, on: "Core"),
  library("Platform/CBOR", .speed, on: "Core"),
  library("Platform/XML", .size, on: "CExpat", "Core"),
  library("Platform/Protobuf", .speed, on: "JSON"),
  library("Platform/Crypto", .speed, on: "COpenSSL", "JSON"),
  library("Platform/Runtime", .speed, on: "CLinux", "Core"),
  library("Platform/Disk", .speed, on: "Runtime"),
  library("Platform/Configuration", .size, on: "Core", "CYaml"),
  library("Platform/CommandLine", .off, on: "Runtime"),
  library("Platform/Observability", .speed, on: "Runtime"),
  library("Platform/TLS", .speed, on: "Crypto", "Runtime"),
  library("Platform/LibP2P", .speed, on: "Crypto", "Protobuf", "Runtime"),
  hasImages
    ? library("Platform/Images", .size, on: "CGD", "Core") : library("Platform/Images", .size, on: "Core"),
  library("Platform/HTTP", .speed, on: "CNghttp2", "CZlib", "CZstd", "Runtime"),
  library("Platform/HTTPServer", .speed, on: "HTTP", "Observability", "TLS"),
  library("Platform/HTTPClient", .size, on: "HTTP", "Observability", "TLS"),
  library("Platform/WebSocket", .speed, on: "HTTPServer"),
  library("Platform/GRPC", .speed, on: "HTTPClient", "HTTPServer", "Protobuf"),
  library("Platform/Identity", .speed, on: "Disk", "HTTPClient"),
  library("Platform/OTLP", .size, on: "HTTPClient", "Protobuf"),
  library("Platform/MySQL", .speed, on: "CZlib", "CZstd", "TLS"),
  library("Platform/Redis", .size, on: "TLS"),
  library("Platform/S3", .size, on: "Disk", "HTTPClient", "XML"),
  library("Platform/Etcd", .off, on: "Disk", "GRPC"),
]

let log: [Target] = [
  library(
    "Log/EventLog", .speed, on: "CLz4", "Crypto", "CSnappy", "CZlib", "CZstd", "Disk", "Observability",
    "Protobuf"),
  library("Log/LogReplication", .size, on: "LibP2P", "EventLog"),
  library("Log/KafkaClient", .size, on: "CRdkafka", "EventLog"),
  library("Log/KafkaLog", .size, on: "KafkaClient", "LogReplication"),
  library("Log/KafkaBridge", .size, on: "KafkaClient"),
]

let cluster: [Target] = [
  library("Cluster/ClusterCalls", .speed, on: "CBOR", "LogReplication"),
  // Every request reads the clock of this module.
  library("Cluster/Features", .size, on: "ClusterCalls", "CommandLine"),
  library("Cluster/Membership", .off, on: "Configuration", "Etcd", "KafkaLog", "Features"),
]

let dataPlane: [Target] = [
  library("DataPlane/ErasureCoding", .speed, on: "CMappedCoding", "Runtime"),
  library("DataPlane/Chunks", .speed, on: "Crypto", "Disk", "ErasureCoding", "Observability", "Protobuf"),
  library("DataPlane/Needles", .speed, on: "Disk", "ErasureCoding", "Protobuf"),
]

let projections: [Target] = [
  library("Projections/Engine/Database", .speed, on: "CPostgres", "Crypto", "CSQLite", "Runtime"),
  library("Projections/Engine/Projections", .speed, on: "Database", "EventLog"),
  library("Projections/Engine/EventFields", .speed, on: "Database", "EventLog"),
  library("Projections/Engine/Publishing", .size, on: "CBOR", "EventFields", "Projections"),
  library("Projections/Engine/NodeTables", .size, on: "Features", "Projections"),
  library("Projections/Domains/Capture", .speed, on: "CBOR", "Projections"),
  library("Projections/Domains/Bangumi", .size, on: "Capture", "CUtf8proc"),
  library("Projections/Domains/Access", .off, on: "Projections"),
  library("Projections/Domains/Topology", .off, on: "Projections"),
  library("Projections/Domains/Namespace", .speed, on: "Projections"),
  library("Projections/Domains/Volumes", .size, on: "Projections"),
  library("Projections/Domains/Sync", .speed, on: "CBOR", "Projections"),
  library("Projections/Declared/SQLSubset", .off, on: "CPgQuery", "EventFields"),
  library("Projections/Declared/Declarations", .off, on: "CommandLine", "Publishing", "SQLSubset"),
  library("Projections/Declared/DeclaredProjections", .size, on: "Capture", "Declarations"),
]

let services: [Target] = [
  library("Services/Backup", .size, on: "CommandLine", "CXXHash", "EventLog", "Needles", "S3"),
  library("Services/AccessService", .off, on: "Access", "ClusterSettings", "Identity", "NodeTables"),
  library("Services/ClusterSettings", .off, on: "DeclaredProjections", "Features"),
  library("Services/Damage", .size, on: "Features"),
  library("Services/FileInterface", .speed, on: "Namespace", "Topology"),
  library("Services/FileService", .speed, on: "Chunks", "Damage", "FileInterface"),
  library("Services/FilesOnCluster", .size, on: "FileService", "Membership"),
  library("Services/BangumiStore", .size, on: "Bangumi", "KafkaClient", "MySQL"),
  library("Services/BangumiWorkers", .size, on: "Bangumi", "KafkaClient", "MySQL", "Redis", "S3"),
  library("Services/MySQLCapture", .speed, on: "Capture", "KafkaClient", "MySQL"),
  library("Services/RecordStreams", .speed, on: "Capture", "CommandLine"),
]

let gateways: [Target] = [
  library("Gateways/Admin/AdminGateway", .size, on: "CommandLine", "HTTPClient", "HTTPServer", "EventLog"),
  library("Gateways/Log/LogProtocol", .size, on: "GRPC", "EventLog"),
  library("Gateways/Log/LogGateway", .size, on: "ClusterCalls", "LogProtocol"),
  library("Gateways/Kafka/KafkaProtocol", .speed, on: "Core"),
  library("Gateways/Kafka/KafkaGateway", .speed, on: "CPcre2", "Identity", "KafkaProtocol", "EventLog"),
  library("Gateways/Kafka/KafkaOnCluster", .off, on: "AccessService", "KafkaGateway"),
  library("Gateways/Bangumi/BangumiGateway", .size, on: "BangumiStore", "BangumiWorkers", "GRPC"),
  library("Gateways/Volume/VolumeProtocol", .size, on: "GRPC"),
  library(
    "Gateways/Volume/VolumeGateway", .speed, on: "CXXHash", "Damage", "Identity", "Images", "Needles", "S3",
    "VolumeProtocol", "Volumes"),
  library("Gateways/Files/FilesProtocol", .speed, on: "FileInterface", "GRPC"),
  library("Gateways/Files/FilesClient", .size, on: "FilesProtocol"),
  library("Gateways/Files/FilesGateway", .speed, on: "FilesProtocol"),
  library("Gateways/Files/FilesHTTP", .size, on: "FilesProtocol", "XML"),
  library("Gateways/Files/Mount", .speed, on: "CFuse", "FileInterface"),
  library("Gateways/Sync/SyncProtocol", .speed, on: "Sync"),
  library("Gateways/Sync/SyncGateway", .speed, on: "Identity", "S3", "SyncProtocol", "WebSocket"),
  library("Gateways/Sync/SyncOnCluster", .off, on: "FilesOnCluster", "SyncGateway"),
  .target(
    name: "TablesClientAsset", path: "Sources/Gateways/Tables/TablesClientAsset", exclude: ["varve.js"]),
  library(
    "Gateways/Tables/TablesGateway", .speed, on: "HTTPServer", "Publishing", "SQLSubset", "TablesClientAsset"),
  library("Gateways/Relay/RelayGateway", .size, on: "HTTPServer", "Features", "Projections"),
]

let node: [Target] = [
  library(
    "Program/Node", .off, on: "AdminGateway", "Backup", "BangumiGateway", "FilesClient", "FilesGateway",
    "FilesHTTP",
    "KafkaBridge", "KafkaOnCluster", "LogGateway", "Mount", "MySQLCapture", "OTLP", "RelayGateway",
    "SyncOnCluster",
    "TablesGateway", "Volumes")
]

let operations: [Target] = [
  library("Program/Operations", .off, on: "CMalloc", "Node", "RecordStreams", "VolumeGateway"),
  .target(name: "WebConsoleAssets", path: "Sources/Program/WebConsoleAssets", exclude: ["Files"]),
  library("Program/WebConsole", .off, on: "Operations", "WebConsoleAssets"),
]

let programs: [Target] = [
  library("Program/VolumeServerNode", .off, on: "Operations"),
  library("Program/Commands", .off, on: "VolumeServerNode"),
  // A release build contains Swift's runtime, so that it runs without the toolchain.
  .executableTarget(
    name: "varve", dependencies: ["Commands", "WebConsole"], path: "Sources/Program/varve",
    exclude: ["README.md"],
    swiftSettings: settings("varve", .off),
    linkerSettings: [
      .unsafeFlags(staticLinking + (isQuick ? ["-use-ld=lld"] : []), .when(configuration: .release)),
      // The packages have their libraries there.
      .unsafeFlags(["-Xlinker", "-rpath", "-Xlinker", "$ORIGIN/../lib/varve"]),
    ]),
  .executableTarget(
    name: "protoc-gen-varve", dependencies: ["Protobuf"], path: "Sources/Program/protoc-gen-varve",
    exclude: ["README.md"],
    swiftSettings: settings("protoc-gen-varve", .off)),
]

let suites: [Target] = [
  tests("Cluster/ClusterCallsTests", on: "ClusterCalls", "TestKit"),
  tests("DataPlane/ChunksTests", on: "Chunks", "SimulatedDisk"),
  tests("DataPlane/ErasureCodingTests", on: "ErasureCoding", "TestKit"),
  tests("DataPlane/NeedlesTests", on: "needle-crash-probe", "Needles", "SimulatedDisk", "VolumeProtocol"),
  tests("Gateways/AdminGatewayTests", on: "AdminGateway", "TestKit"),
  tests("Gateways/BangumiGatewayTests", on: "BangumiGateway"),
  tests("Gateways/FilesClientTests", on: "FilesClient", "FileService", "FilesGateway", "FilesTestKit"),
  tests("Gateways/FilesHTTPTests", on: "DomainTestKit", "FileService", "FilesHTTP"),
  tests("Gateways/KafkaGatewayTests", on: "KafkaGateway", "KafkaTestKit", "SimulatedDisk"),
  tests("Gateways/KafkaProtocolTests", on: "KafkaTestKit", "TestKit"),
  tests("Gateways/LogGatewayTests", on: "LogGateway", "TestKit"),
  tests("Gateways/MountTests", on: "FilesTestKit", "Mount", "mount-probe"),
  tests("Gateways/SyncGatewayTests", on: "BucketTestKit", "DomainTestKit", "SimulatedDisk", "TokenTestKit"),
  tests("Gateways/SyncProtocolTests", on: "CBORTestKit", "SyncProtocol"),
  tests("Gateways/TablesGatewayTests", on: "TablesGateway"),
  tests("Gateways/VolumeGatewayTests", on: "DomainTestKit", "SimulatedDisk", "VolumeGateway"),
  tests("Log/KafkaBridgeTests", on: "KafkaBridge", "TestKit"),
  tests("Log/KafkaLogTests", on: "KafkaLog", "TestKit"),
  tests("Log/LogReplicationTests", on: "LogReplication", "SimulatedDisk"),
  tests("Log/EventLogTests", on: "log-crash-probe", "SimulatedDisk"),
  tests("Log/ReplicationRulesTests", on: "LogReplication", "TestKit"),
  tests("Platform/CBORTests", on: "CBORTestKit", "TestKit"),
  tests("Platform/CommandLineTests", on: "CommandLine", "TestKit"),
  tests("Platform/ConfigurationTests", on: "Configuration"),
  tests("Platform/CoreTests", on: "TestKit"),
  tests("Platform/CryptoTests", on: "TestKit"),
  tests("Platform/DiskTests", on: "SimulatedDisk"),
  tests("Platform/EtcdTests", on: "Etcd", "etcd-probe", "TestKit"),
  tests("Platform/GRPCTests", on: "EchoService", "TestKit"),
  tests("Platform/HTTPClientTests", on: "HTTPClient", "HTTPServer", "TestKit"),
  tests("Platform/HTTPServerTests", on: "HTTPServer", "TestKit"),
  tests("Platform/HTTPTests", on: "HTTP"),
  tests("Platform/IdentityTests", on: "Identity"),
  tests("Platform/ImagesTests", on: "Images"),
  tests("Platform/JSONTests", on: "CBOR", "TestKit"),
  tests("Platform/LibP2PTests", on: "LibP2P", "TestKit"),
  tests("Platform/MySQLTests", on: "CBORTestKit", "MySQL", "TestKit"),
  tests("Platform/ObservabilityTests", on: "lifecycle-probe", "OTLP", "TestKit"),
  tests("Platform/ProtobufTests", on: "TestKit"),
  tests("Platform/RedisTests", on: "Redis"),
  tests("Platform/RuntimeTests", on: "TestKit"),
  tests("Platform/S3Tests", on: "BucketTestKit", "HTTPServer"),
  tests("Platform/TLSTests", on: "TestKit", "TLS"),
  tests("Platform/WebSocketTests", on: "TestKit", "WebSocket", "websocket-probe"),
  tests("Program/ArchitectureTests", on: "TestKit"),
  tests("Program/DoSTests", on: "dos-probe", "HTTP", "IdleClients"),
  tests("Program/ProtocGenVarveTests", on: "EchoService", "protoc-gen-varve"),
  tests("Program/VarveTests", on: "Commands", "TestKit", "WebConsole"),
  tests("Projections/AccessTests", on: "Access", "DomainTestKit"),
  tests("Projections/BangumiTests", on: "Bangumi", "DomainTestKit", "MySQLCapture"),
  tests("Projections/CaptureTests", on: "Capture", "DomainTestKit"),
  tests("Projections/DatabaseTests", on: "Database", "TestKit"),
  tests("Projections/DeclarationsTests", on: "Declarations"),
  tests("Projections/DeclaredProjectionsTests", on: "DeclaredProjections", "TestKit"),
  tests("Projections/EventFieldsTests", on: "EventFields"),
  tests("Projections/NamespaceTests", on: "DomainTestKit", "Namespace"),
  tests(
    "Projections/ProjectionsTests", on: "AccountsDomain", "DomainTestKit", "projection-crash-probe",
    "SimulatedDisk"),
  tests("Projections/PublishingTests", on: "Publishing", "TestKit"),
  tests("Projections/SQLSubsetTests", on: "SQLSubset", "TestKit"),
  tests("Projections/SyncTests", on: "DomainTestKit", "Sync"),
  tests("Projections/TopologyTests", on: "DomainTestKit", "Topology"),
  tests("Projections/VolumesTests", on: "DomainTestKit", "Volumes"),
  tests("Services/BackupTests", on: "Backup", "SimulatedDisk", "TestKit"),
  tests("Services/BangumiWorkersTests", on: "BangumiWorkers", "DomainTestKit"),
  tests("Services/ClusterSettingsTests", on: "ClusterSettings"),
  tests("Services/FileServiceTests", on: "DomainTestKit", "FileService", "FilesTestKit", "SimulatedDisk"),
  tests("Services/MySQLCaptureTests", on: "MySQLCapture", "TestKit"),
  support("TestKit", .size, on: "EventLog"),
  support("EchoService", .speed, on: "GRPC"),
  support("AccountsDomain", .off, on: "Projections", "TestKit"),
  support("BucketTestKit", .off, on: "S3", "TestKit"),
  support("CBORTestKit", .off, on: "CBOR"),
  support("DomainTestKit", .off, on: "Projections", "TestKit"),
  support("SimulatedDisk", .size, on: "TestKit"),
  support("FilesTestKit", .speed, on: "FileInterface", "TestKit"),
  support("IdleClients", .speed, on: "TestKit", "TLS"),
  support("KafkaTestKit", .off, on: "KafkaProtocol", "EventLog"),
  support("TokenTestKit", .speed, on: "SyncGateway"),
  // Processes that tests start, signal and kill.
  probe("crypto-release-check", "CryptoReleaseCheck", .speed, on: "Crypto"),
  probe("dos-probe", "DoSProbe", .off, on: "EchoService", "IdleClients", "WebSocket"),
  probe("etcd-probe", "EtcdProbe", .off, on: "Etcd"),
  probe("lifecycle-probe", "LifecycleProbe", .off, on: "Observability"),
  probe("log-crash-probe", "LogCrashProbe", .off, on: "SimulatedDisk"),
  probe("mount-probe", "MountProbe", .off, on: "FilesTestKit", "Mount"),
  probe("needle-crash-probe", "NeedleCrashProbe", .off, on: "Needles"),
  probe("projection-crash-probe", "ProjectionCrashProbe", .off, on: "AccountsDomain"),
  probe("websocket-probe", "WebSocketProbe", .off, on: "WebSocket"),
  fuzzTargets(on: "CBORTestKit", "SimulatedDisk", "WebConsole"),
]

let layers = platform + log + cluster + dataPlane + projections + services + gateways + node
let allTargets = systemLibraries + layers + operations + programs + suites

/// The libraries that the package in Benchmarks/ builds on.
let libraries = layers.map(\.name) + ["EchoService", "IdleClients", "TestKit", "TokenTestKit"]

/// The names of the targets that each target is built on directly.
let foundations = Dictionary(
  uniqueKeysWithValues: allTargets.map { target in
    (
      target.name,
      target.dependencies.compactMap { if case .byNameItem(let name, _) = $0 { name } else { nil } }
    )
  })

/// The names of some targets and of all that they are built on.
@MainActor func withDependencies(_ names: [String]) -> Set<String> {
  var found = Set<String>()
  var pending = names
  while let name = pending.popLast() {
    guard let below = foundations[name] else { fatalError("no target is named \(name)") }
    if found.insert(name).inserted { pending += below }
  }
  return found
}

// SwiftPM compiles a module again only after a change of a module that it names.
for target in allTargets {
  target.dependencies = withDependencies([target.name]).subtracting([target.name]).sorted().map {
    .byName(name: $0)
  }
}

/// SwiftPM compiles all test targets of a package to run any of them. The package therefore has only the targets that VARVE_TARGETS
/// names, separated by spaces, and those that they need: `VARVE_TARGETS=HTTPTests swift test`.
let requested: [String] =
  switch Context.environment["VARVE_TARGETS"] {
  case nil: programs.map(\.name) + libraries + basicTests
  case "all": allTargets.map(\.name)
  case let names?: names.split(separator: " ").map(String.init)
  }
let included = withDependencies(requested)

let products: [Product] =
  libraries.map { .library(name: $0, targets: [$0]) } + [.executable(name: "varve", targets: ["varve"])]

let package = Package(
  name: "varve",
  products: products.filter { included.contains($0.name) },
  targets: allTargets.filter { included.contains($0.name) },
  swiftLanguageModes: [.v6],
  cLanguageStandard: .c17
)
