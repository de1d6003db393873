// swift-tools-version: 6.2
// Every target with the targets that it may import. Imports point one way: varve → Gateways → Projections → Log →
// Platform. docs/architecture.md says why; Tests/Program/ArchitectureTests fails on an edge that points the other way.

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

/// A library in `Sources/<layer>/<name>`.
func library(_ name: String, in layer: String, _ dependencies: [Target.Dependency] = []) -> Target {
  .target(
    name: name, dependencies: dependencies, path: "Sources/\(layer)/\(name)", swiftSettings: rules)
}

/// A library of generic code that optimized builds specialize in its callers: one flag instead of `@inlinable` on every
/// declaration.
func specializable(_ name: String, in layer: String, _ dependencies: [Target.Dependency]) -> Target {
  .target(
    name: name, dependencies: dependencies, path: "Sources/\(layer)/\(name)",
    swiftSettings: rules + [.unsafeFlags(["-cross-module-optimization"], .when(configuration: .release))])
}

/// A C library of the distribution, found by pkg-config.
func system(_ name: String, pkgConfig: String, debian: String) -> Target {
  .systemLibrary(
    name: name, path: "Sources/Platform/System/\(name)", pkgConfig: pkgConfig,
    providers: [.apt([debian])])
}

/// An executable in `Sources/<name>`. Release builds contain Swift's runtime, so that they run without the toolchain.
func executable(_ name: String, _ dependencies: [Target.Dependency]) -> Target {
  .executableTarget(
    name: name, dependencies: dependencies, path: "Sources/\(name)", swiftSettings: rules,
    linkerSettings: [.unsafeFlags(["-static-stdlib"], .when(configuration: .release))])
}

/// A test target in `Tests/<layer>/<name>`.
func tests(_ name: String, in layer: String, _ dependencies: [Target.Dependency] = []) -> Target {
  .testTarget(name: name, dependencies: dependencies, path: "Tests/\(layer)/\(name)", swiftSettings: rules)
}

/// Code that several test targets share, in `Tests/Support/<name>`.
func support(_ name: String, _ dependencies: [Target.Dependency]) -> Target {
  .target(name: name, dependencies: dependencies, path: "Tests/Support/\(name)", swiftSettings: rules)
}

/// An executable that tests start, in `Tests/Probes/<folder>`.
func probe(_ name: String, _ folder: String, _ dependencies: [Target.Dependency]) -> Target {
  .executableTarget(
    name: name, dependencies: dependencies, path: "Tests/Probes/\(folder)", swiftSettings: rules)
}

/// The fuzz targets: one libFuzzer program. Only its own code reports coverage, unless the whole build has `--sanitize=fuzzer`.
func fuzzTargets(_ dependencies: [Target.Dependency]) -> Target {
  .executableTarget(
    name: "fuzz", dependencies: dependencies, path: "Tests/Fuzz/Sources",
    swiftSettings: rules + [.enableExperimentalFeature("Extern"), .unsafeFlags(["-sanitize=fuzzer"])],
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
  .target(name: "CLinux", path: "Sources/Platform/System/CLinux"),
  .target(
    name: "CMappedCoding", dependencies: ["CIsal"], path: "Sources/Platform/System/CMappedCoding"),
]

let platform: [Target] = [
  library("Core", in: "Platform", ["CIsal"]),
  library("JSON", in: "Platform", ["Core"]),
  library("CBOR", in: "Platform", ["Core"]),
  library("XML", in: "Platform", ["CExpat", "Core"]),
  library("Protobuf", in: "Platform", ["Core", "JSON"]),
  library("Crypto", in: "Platform", ["COpenSSL", "Core", "JSON"]),
  library("Runtime", in: "Platform", ["CLinux", "Core"]),
  library("Files", in: "Platform", ["CLinux", "Core", "Runtime"]),
  library("Configuration", in: "Platform", ["CYaml", "Core"]),
  library("CommandLine", in: "Platform", ["Core", "Runtime"]),
  library("Observability", in: "Platform", ["CLinux", "Core", "Runtime"]),
  library("TLS", in: "Platform", ["COpenSSL", "Core", "Crypto", "Runtime"]),
  library("Images", in: "Platform", ["Core"] + (hasImages ? ["CGD"] : [])),
  library("HTTP", in: "Platform", ["CNghttp2", "CZlib", "CZstd", "Core", "Runtime"]),
  library("HTTPServer", in: "Platform", ["Core", "HTTP", "JSON", "Observability", "Runtime", "TLS"]),
  library("HTTPClient", in: "Platform", ["Core", "HTTP", "Observability", "Runtime", "TLS"]),
  library("WebSocket", in: "Platform", ["CZlib", "Core", "Crypto", "HTTP", "HTTPServer", "Runtime", "TLS"]),
  library(
    "GRPC", in: "Platform",
    ["Core", "HTTP", "HTTPClient", "HTTPServer", "Observability", "Protobuf", "Runtime", "TLS"]),
  library("MySQL", in: "Platform", ["CZlib", "CZstd", "Core", "Crypto", "Runtime", "TLS"]),
  library("Redis", in: "Platform", ["Core", "Runtime", "TLS"]),
  library(
    "S3", in: "Platform", ["Core", "Crypto", "HTTP", "HTTPClient", "Observability", "Runtime", "TLS", "XML"]),
]

let log: [Target] = [
  library(
    "Log", in: "Log",
    [
      "CLz4", "CSnappy", "CZlib", "CZstd", "Core", "Crypto", "Files", "JSON", "Observability", "Protobuf",
      "Runtime",
    ]),
  library("LogClient", in: "Log", ["Core", "GRPC", "Log", "Protobuf", "Runtime"]),
  library("KafkaClient", in: "Log", ["CRdkafka", "Core", "Log", "Observability", "Runtime"]),
  library("KafkaLog", in: "Log", ["KafkaClient", "Log", "Runtime"]),
  library(
    "KafkaBridge", in: "Log", ["Core", "JSON", "KafkaClient", "Log", "Observability", "Runtime"]),
]

let dataPlane: [Target] = [
  library("ErasureCoding", in: "DataPlane", ["CIsal", "CMappedCoding", "Core", "Runtime"]),
  library(
    "Chunks", in: "DataPlane",
    ["Core", "Crypto", "ErasureCoding", "Files", "JSON", "Observability", "Runtime"]),
  library("Needles", in: "DataPlane", ["Core", "ErasureCoding", "Files", "JSON", "Protobuf", "Runtime"]),
]

let projections: [Target] = [
  library(
    "Database", in: "Projections",
    ["COpenSSL", "CPostgres", "CSQLite", "Core", "Crypto", "JSON", "Observability", "Runtime"]),
  specializable(
    "Projections", in: "Projections",
    ["Core", "Database", "Files", "Log", "Observability", "Protobuf", "Runtime"]),
  library(
    "Canal", in: "Projections",
    ["CBOR", "Core", "Database", "JSON", "Log", "Observability", "Projections", "Protobuf", "Runtime"]),
  library("Catalogue", in: "Projections", ["CUtf8proc", "CZlib", "Core", "JSON"]),
  library("Cluster", in: "Projections", ["Core", "Database", "Log", "Projections", "Protobuf"]),
  library(
    "Namespace", in: "Projections",
    ["Core", "Database", "Files", "Log", "Projections", "Protobuf", "Runtime"]),
  library("Volumes", in: "Projections", ["Core", "Database", "Log", "Projections", "Protobuf"]),
  library(
    "Sync", in: "Projections", ["Core", "Crypto", "Database", "Log", "Projections", "Protobuf", "Runtime"]),
]

let gateways: [Target] = [
  library(
    "AdminGateway", in: "Gateways", ["Core", "HTTP", "HTTPServer", "JSON", "Observability", "Runtime"]),
  library(
    "LogGateway", in: "Gateways", ["Core", "Crypto", "GRPC", "Log", "LogClient", "Protobuf", "Runtime"]),
  library("KafkaProtocol", in: "Gateways", ["Core"]),
  library(
    "KafkaGateway", in: "Gateways",
    ["CPcre2", "Core", "Crypto", "Files", "KafkaProtocol", "Log", "Observability", "Runtime", "TLS"]),
  library(
    "BangumiWorkers", in: "Gateways",
    [
      "Canal", "Catalogue", "Core", "GRPC", "HTTP", "HTTPClient", "JSON", "KafkaClient", "Log", "MySQL",
      "Observability", "Projections", "Protobuf", "Redis", "Runtime", "S3",
    ]),
  library(
    "CatalogueGateway", in: "Gateways",
    [
      "Canal", "Catalogue", "Core", "Database", "HTTP", "HTTPClient", "HTTPServer", "JSON", "KafkaClient",
      "Log", "MySQL", "Observability", "Projections", "Redis", "Runtime",
    ]),
  library(
    "MySQLCapture", in: "Gateways",
    ["Canal", "Core", "KafkaClient", "Log", "MySQL", "Observability", "Projections", "Protobuf", "Runtime"]),
  library("VolumeProtocol", in: "Gateways", ["Core", "GRPC", "Protobuf"]),
  library(
    "VolumeGateway", in: "Gateways",
    [
      "CXXHash", "Core", "Crypto", "Files", "GRPC", "HTTP", "HTTPClient", "HTTPServer", "Images", "JSON",
      "Needles", "Observability", "Projections", "Protobuf", "Runtime", "S3", "TLS", "VolumeProtocol",
      "Volumes",
    ]),
  library(
    "FilesProtocol", in: "Gateways",
    ["Cluster", "Core", "Crypto", "Files", "GRPC", "Namespace", "Protobuf", "Runtime"]),
  library(
    "FilesClient", in: "Gateways",
    [
      "Core", "Crypto", "Files", "FilesProtocol", "GRPC", "HTTP", "Namespace", "Observability", "Protobuf",
      "Runtime", "TLS",
    ]),
  library(
    "FilesGateway", in: "Gateways",
    [
      "Chunks", "Cluster", "Core", "Crypto", "Database", "Files", "FilesProtocol", "GRPC", "HTTP",
      "HTTPServer", "Log", "Namespace", "Observability", "Projections", "Protobuf", "Runtime", "TLS",
    ]),
  library(
    "FilesHTTP", in: "Gateways",
    [
      "Core", "Crypto", "Files", "FilesProtocol", "HTTP", "HTTPServer", "JSON", "Namespace", "Observability",
      "Runtime", "XML",
    ]),
  library(
    "Mount", in: "Gateways",
    ["CFuse", "Core", "Files", "FilesProtocol", "Namespace", "Observability", "Runtime"]),
  library("SyncProtocol", in: "Gateways", ["CBOR", "Core", "Crypto", "JSON", "Protobuf", "Sync"]),
  library(
    "SyncGateway", in: "Gateways",
    [
      "Core", "Crypto", "Database", "Files", "HTTP", "HTTPClient", "HTTPServer", "JSON", "Observability",
      "Projections", "Runtime", "S3", "Sync", "SyncProtocol", "TLS", "WebSocket",
    ]),
]

let node: [Target] = [
  .target(
    name: "Node",
    dependencies: [
      "AdminGateway", "BangumiWorkers", "Canal", "Catalogue", "CatalogueGateway", "Chunks", "CommandLine",
      "Configuration", "Cluster", "Core",
      "Crypto", "Database", "Files", "FilesClient", "FilesGateway", "FilesHTTP", "FilesProtocol", "GRPC",
      "HTTP", "HTTPClient", "HTTPServer", "JSON", "KafkaBridge",
      "KafkaClient",
      "KafkaGateway", "KafkaLog", "Log", "LogClient", "LogGateway", "Mount", "MySQL", "MySQLCapture",
      "Namespace", "Needles",
      "Observability", "Projections", "Protobuf", "Redis", "Runtime", "S3", "Sync", "SyncGateway",
      "SyncProtocol",
      "TLS", "VolumeGateway", "VolumeProtocol", "Volumes",
    ],
    path: "Sources/Node", swiftSettings: rules)
]

let executables: [Target] = [
  executable(
    "varve",
    [
      "AdminGateway", "Canal", "CatalogueGateway", "Chunks", "CommandLine", "Configuration", "Cluster",
      "Core",
      "Crypto",
      "Database",
      "Files", "FilesClient", "FilesGateway", "FilesProtocol", "GRPC", "HTTP", "HTTPClient", "HTTPServer",
      "JSON", "KafkaBridge", "KafkaClient", "KafkaLog",
      "Log",
      "LogClient", "LogGateway", "Mount", "MySQL", "MySQLCapture", "Namespace", "Needles", "Node",
      "Observability", "Projections", "Protobuf", "Runtime", "S3", "Sync", "SyncGateway", "SyncProtocol",
      "TLS", "VolumeGateway", "VolumeProtocol", "Volumes",
    ]),
  executable("protoc-gen-varve", ["Core", "Protobuf"]),
]

let suites: [Target] = [
  tests("ArchitectureTests", in: "Program", ["TestKit"]),
  tests(
    "CanalTests", in: "Projections",
    [
      "CBOR", "Canal", "Core", "Database", "DomainTestKit", "JSON", "Log", "Observability", "Projections",
      "Protobuf",
      "Runtime",
    ]),
  tests("CatalogueTests", in: "Projections", ["Catalogue", "Core", "JSON"]),
  tests("CatalogueGatewayTests", in: "Gateways", ["CatalogueGateway", "Core", "HTTP", "JSON"]),
  tests("CBORTests", in: "Platform", ["CBOR", "Core", "TestKit", "JSON", "Protobuf"]),
  tests(
    "ChunksTests", in: "DataPlane",
    ["Chunks", "Core", "ErasureCoding", "Files", "FilesTesting", "TestKit", "JSON", "Runtime"]),
  tests(
    "ClusterTests", in: "Projections",
    ["Cluster", "Core", "Database", "DomainTestKit", "Log", "Projections", "Protobuf", "Runtime", "TestKit"]),
  tests("CommandLineTests", in: "Platform", ["CommandLine", "Runtime", "TestKit"]),
  tests("ConfigurationTests", in: "Platform", ["Configuration"]),
  tests("CoreTests", in: "Platform", ["Core", "TestKit"]),
  tests("CryptoTests", in: "Platform", ["Core", "Crypto", "TestKit", "JSON", "Runtime"]),
  tests("DatabaseTests", in: "Projections", ["Core", "Database", "TestKit", "Runtime"]),
  tests("DoSTests", in: "Program", ["Core", "HTTP", "IdleClients", "TestKit", "dos-probe"]),
  tests("ErasureCodingTests", in: "DataPlane", ["CIsal", "Core", "ErasureCoding", "Runtime", "TestKit"]),
  tests(
    "FilesGatewayTests", in: "Gateways",
    [
      "Chunks", "Core", "Database", "DomainTestKit", "Files", "FilesGateway", "FilesProtocol",
      "FilesTestKit", "FilesTesting", "TestKit", "Log", "Namespace", "Observability", "Projections",
      "Runtime",
    ]),
  tests(
    "FilesClientTests", in: "Gateways",
    [
      "Cluster", "Core", "Crypto", "Files", "FilesClient", "FilesGateway", "FilesProtocol", "FilesTestKit",
      "GRPC",
      "HTTPServer", "TestKit", "Namespace", "Observability", "Protobuf", "Runtime", "TLS",
    ]),
  tests("FilesHTTPTests", in: "Gateways", ["Core", "FilesHTTP", "HTTP", "Runtime", "XML"]),
  tests("FilesTests", in: "Platform", ["Core", "Files", "FilesTesting", "TestKit", "Runtime"]),
  tests(
    "GRPCTests", in: "Platform",
    [
      "Core", "EchoService", "GRPC", "HTTP", "HTTPServer", "TestKit", "Observability", "Protobuf",
      "Runtime",
    ]),
  tests(
    "HTTPClientTests", in: "Platform",
    ["Core", "HTTP", "HTTPClient", "HTTPServer", "TestKit", "Observability", "Runtime", "TLS"]),
  tests(
    "HTTPServerTests", in: "Platform",
    ["Core", "HTTP", "HTTPServer", "TestKit", "JSON", "Observability", "Runtime", "TLS"]),
  tests("HTTPTests", in: "Platform", ["Core", "HTTP", "Runtime"]),
  tests("ImagesTests", in: "Platform", ["Core", "Images"]),
  tests("JSONTests", in: "Platform", ["CBOR", "Core", "TestKit", "JSON"]),
  tests(
    "KafkaBridgeTests", in: "Log",
    [
      "CRdkafka", "Core", "Files", "TestKit", "KafkaBridge", "KafkaClient", "Log", "Observability",
      "Runtime", "varve",
    ]),
  tests(
    "KafkaGatewayTests", in: "Gateways",
    [
      "Core", "Crypto", "Files", "TestKit", "KafkaGateway", "KafkaProtocol", "KafkaTestKit", "Log",
      "Observability", "Runtime",
    ]),
  tests(
    "KafkaLogTests", in: "Log",
    [
      "AccountsDomain", "CommandLine", "Configuration", "Core", "Database", "Files", "TestKit",
      "KafkaClient",
      "KafkaLog", "Log", "Node",
      "Observability", "Projections", "Runtime", "varve",
    ]),
  tests("KafkaProtocolTests", in: "Gateways", ["Core", "TestKit", "KafkaProtocol", "KafkaTestKit"]),
  tests(
    "LogGatewayTests", in: "Gateways",
    [
      "Core", "Files", "GRPC", "HTTPServer", "TestKit", "Log", "LogClient", "LogGateway",
      "Observability", "Runtime",
    ]),
  tests(
    "LogTests", in: "Log",
    [
      "Core", "Files", "FilesTesting", "TestKit", "Log", "Observability", "Protobuf", "Runtime",
      "log-crash-probe",
    ]),
  tests(
    "MountTests", in: "Gateways",
    [
      "Core", "Files", "FilesProtocol", "FilesTestKit", "TestKit", "Mount", "Namespace",
      "Observability",
      "Runtime", "mount-probe",
    ]),
  tests("MySQLCaptureTests", in: "Gateways", ["MySQLCapture"]),
  tests("MySQLTests", in: "Platform", ["CBOR", "Core", "Crypto", "TestKit", "MySQL", "Runtime", "TLS"]),
  tests(
    "NeedlesTests", in: "DataPlane",
    [
      "Core", "ErasureCoding", "Files", "FilesTesting", "GRPC", "TestKit", "Needles", "Observability",
      "Runtime", "VolumeProtocol", "needle-crash-probe",
    ]),
  tests(
    "ObservabilityTests", in: "Platform", ["Core", "TestKit", "Observability", "Runtime", "lifecycle-probe"]),
  tests(
    "ProjectionsTests", in: "Projections",
    [
      "AccountsDomain", "Core", "Database", "Files", "FilesTesting", "TestKit", "Log",
      "Observability", "Projections", "Protobuf", "Runtime", "projection-crash-probe",
    ]),
  tests("ProtobufTests", in: "Platform", ["CBOR", "Core", "TestKit", "JSON", "Protobuf"]),
  tests(
    "ProtocGenVarveTests", in: "Program", ["Core", "EchoService", "GRPC", "Protobuf", "protoc-gen-varve"]),
  tests("RedisTests", in: "Platform", ["Core", "Redis"]),
  tests("RuntimeTests", in: "Platform", ["Core", "Runtime", "TestKit"]),
  tests(
    "S3Tests", in: "Platform",
    [
      "BucketTestKit", "Core", "Crypto", "HTTP", "HTTPClient", "HTTPServer", "TestKit", "Observability",
      "Runtime", "S3", "TLS", "XML",
    ]),
  tests(
    "SyncGatewayTests", in: "Gateways",
    [
      "BucketTestKit", "Core", "Crypto", "Database", "DomainTestKit", "Files", "FilesTesting", "HTTP",
      "HTTPClient", "HTTPServer", "TestKit", "JSON", "Observability", "Projections", "Runtime", "S3",
      "Sync", "SyncGateway", "SyncProtocol", "TokenTestKit", "WebSocket",
    ]),
  tests("SyncProtocolTests", in: "Gateways", ["CBOR", "Core", "Crypto", "Protobuf", "SyncProtocol"]),
  tests(
    "SyncTests", in: "Projections",
    ["Core", "Crypto", "Database", "DomainTestKit", "Log", "Projections", "Runtime", "Sync"]),
  tests("TLSTests", in: "Platform", ["COpenSSL", "Core", "Crypto", "TestKit", "Runtime", "TLS"]),
  tests(
    "VarveTests", in: "Program",
    [
      "CommandLine", "Configuration", "DomainTestKit", "Files", "TestKit", "Log", "Node",
      "Projections", "Runtime", "Sync", "SyncGateway", "varve",
    ]),
  tests(
    "VolumeGatewayTests", in: "Gateways",
    [
      "Core", "Crypto", "Database", "DomainTestKit", "Files", "FilesTesting", "HTTP", "Images",
      "TestKit", "JSON", "Log", "Needles", "Observability", "Projections", "Runtime", "S3",
      "VolumeGateway", "VolumeProtocol", "Volumes",
    ]),
  tests(
    "VolumeScenarioTests", in: "Program",
    [
      "CommandLine", "Configuration", "Core", "Crypto", "Files", "GRPC", "TestKit", "JSON", "Needles",
      "Node", "Observability", "Runtime", "TLS", "VolumeGateway", "VolumeProtocol", "varve",
    ]),
  tests(
    "VolumesTests", in: "Projections",
    ["Database", "DomainTestKit", "Log", "Projections", "Runtime", "Volumes"]),
  tests(
    "WebSocketTests", in: "Platform",
    ["Core", "HTTPServer", "TestKit", "Runtime", "TLS", "WebSocket", "websocket-probe"]),
  support("TestKit", ["Core", "Files", "Log", "Observability", "Runtime"]),
  support("EchoService", ["Core", "GRPC", "Protobuf", "Runtime"]),
  support("AccountsDomain", ["Core", "Database", "Log", "Projections", "Protobuf", "Runtime", "TestKit"]),
  support("BucketTestKit", ["HTTPClient", "TestKit", "Runtime", "S3"]),
  support(
    "DomainTestKit", ["Core", "Database", "Files", "TestKit", "Log", "Projections", "Runtime"]),
  support("FilesTesting", ["CLinux", "Core", "Files", "Runtime", "TestKit"]),
  support("FilesTestKit", ["Core", "Files", "FilesProtocol", "Namespace", "Runtime", "TestKit"]),
  support("IdleClients", ["Core", "TestKit", "Runtime", "TLS"]),
  support("KafkaTestKit", ["Core", "KafkaProtocol", "Log", "Runtime"]),
  support("TokenTestKit", ["Core", "Crypto", "JSON", "Sync", "SyncGateway", "SyncProtocol"]),
  // Processes that tests start, signal and kill.
  probe("crypto-release-check", "CryptoReleaseCheck", ["Core", "Crypto"]),
  probe(
    "dos-probe", "DoSProbe",
    [
      "Core", "EchoService", "GRPC", "HTTP", "HTTPServer", "IdleClients", "Observability", "Runtime", "TLS",
      "WebSocket",
    ]),
  probe("lifecycle-probe", "LifecycleProbe", ["Observability", "Runtime"]),
  probe("log-crash-probe", "LogCrashProbe", ["Core", "Files", "FilesTesting", "Log", "Runtime", "TestKit"]),
  probe(
    "mount-probe", "MountProbe", ["FilesProtocol", "FilesTestKit", "Mount", "Observability", "Runtime"]),
  probe("needle-crash-probe", "NeedleCrashProbe", ["Core", "Files", "Needles", "Runtime"]),
  probe(
    "projection-crash-probe", "ProjectionCrashProbe",
    ["AccountsDomain", "Core", "Database", "Files", "TestKit", "Log", "Projections", "Runtime"]),
  probe(
    "websocket-probe", "WebSocketProbe",
    ["Core", "HTTP", "HTTPServer", "Observability", "Runtime", "TLS", "WebSocket"]),
  fuzzTargets([
    "CBOR", "Canal", "Catalogue", "Chunks", "CommandLine", "Configuration", "Core", "Crypto", "Files",
    "FilesHTTP", "FilesProtocol", "FilesTesting", "HTTP", "Images", "JSON", "KafkaProtocol", "Log", "MySQL",
    "MySQLCapture", "Needles", "Node", "Observability", "Protobuf", "Redis", "Runtime", "S3", "Sync",
    "SyncGateway", "SyncProtocol", "TLS", "TestKit", "VolumeGateway", "WebSocket", "XML",
  ]),
]

/// The libraries that the package in Benchmarks/ builds on.
let libraries: [Product] =
  (platform + log + dataPlane + projections + gateways + node).map(\.name).map {
    .library(name: $0, targets: [$0])
  }
  + ["EchoService", "IdleClients", "TestKit", "TokenTestKit"].map {
    .library(name: $0, targets: [$0])
  }

let package = Package(
  name: "varve",
  products: libraries + [.executable(name: "varve", targets: ["varve"])],
  targets: systemLibraries + platform + log + dataPlane + projections + gateways + node + executables
    + suites,
  swiftLanguageModes: [.v6],
  cLanguageStandard: .c17
)
