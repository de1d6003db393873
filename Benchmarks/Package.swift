// swift-tools-version: 6.2
// Programs that measure Varve beside a peer in the same run and print the ratio. `make bench-all` runs them. They need more
// system libraries than Varve itself (libprotobuf, libcbor), hence a package of their own.

import PackageDescription

/// An executable that measures products of Varve.
func benchmark(_ name: String, of products: [String], peers: [Target.Dependency] = []) -> Target {
  .executableTarget(
    name: name, dependencies: ["Measure"] + peers + products.map { .product(name: $0, package: "varve") })
}

let package = Package(
  name: "benchmarks",
  dependencies: [.package(name: "varve", path: "..")],
  targets: [
    .target(name: "Measure"),
    // The same work in C or C++, with the libraries that others use for it.
    .target(name: "CCryptoPeer", linkerSettings: [.linkedLibrary("crypto")]),
    .target(name: "CEchoPeer"),
    .target(
      name: "CErasurePeer", cSettings: [.unsafeFlags(["-O3"])], linkerSettings: [.linkedLibrary("isal")]),
    .systemLibrary(name: "CLibcbor", pkgConfig: "libcbor", providers: [.apt(["libcbor-dev"])]),
    .target(name: "CLogPeer"),
    .target(
      name: "CProjectionPeer", cSettings: [.unsafeFlags(["-O3", "-I/usr/include/postgresql"])],
      linkerSettings: [.linkedLibrary("sqlite3"), .linkedLibrary("pq")]),
    .target(
      name: "CProtobufPeer", exclude: ["generated"], cxxSettings: [.unsafeFlags(["-O3", "-std=c++17"])],
      linkerSettings: [.linkedLibrary("protobuf")]),
    .target(name: "CTLSPeer", linkerSettings: [.linkedLibrary("ssl"), .linkedLibrary("crypto")]),
    .target(name: "CTelemetryPeer"),

    benchmark("bench-cbor", of: ["CBOR", "Core", "Protobuf"], peers: ["CLibcbor"]),
    benchmark("bench-crypto", of: ["Core", "Crypto"], peers: ["CCryptoPeer"]),
    benchmark("bench-encodings", of: ["Core", "JSON"]),
    benchmark(
      "bench-erasure", of: ["Core", "Disk", "ErasureCoding", "Needles", "Runtime", "TestKit"],
      peers: ["CErasurePeer"]),
    benchmark("bench-file-io", of: ["Disk"]),
    benchmark(
      "bench-log", of: ["CommandLine", "Core", "Disk", "EventLog", "Observability", "Runtime"],
      peers: ["CLogPeer"]),
    benchmark(
      "bench-net",
      of: [
        "Core", "EchoService", "GRPC", "HTTP", "HTTPServer", "IdleClients", "Observability", "Runtime",
        "TestKit", "TLS", "WebSocket",
      ],
      peers: ["CEchoPeer"]),
    benchmark(
      "bench-projections",
      of: [
        "CommandLine", "Core", "Database", "Disk", "EventLog", "Observability", "Projections", "Protobuf",
        "Runtime", "Sync", "TestKit",
      ],
      peers: ["CProjectionPeer"]),
    benchmark("bench-protobuf", of: ["Core", "Protobuf"], peers: ["CProtobufPeer"]),
    benchmark("bench-runtime", of: ["Core", "Runtime"], peers: ["CEchoPeer"]),
    benchmark(
      "bench-sync",
      of: [
        "Core", "Crypto", "HTTP", "HTTPServer", "Identity", "IdleClients", "Observability", "Runtime", "Sync",
        "SyncGateway", "SyncProtocol", "TestKit", "TokenTestKit", "WebSocket",
      ],
      peers: ["CCryptoPeer", "CEchoPeer", "CProjectionPeer"]),
    benchmark("bench-telemetry", of: ["Observability", "Runtime"], peers: ["CTelemetryPeer"]),
    benchmark("bench-tls", of: ["Runtime", "TLS"], peers: ["CEchoPeer", "CTLSPeer"]),
  ]
)
