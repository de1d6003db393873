import CommandLine
import Core
import Runtime

extension ConfigurationOptions {
  /// The keys with the addresses of the listeners, by the names that the banner shows.
  private static let listenKeys = [
    "admin": "admin.listen", "bangumi": "bangumi.http.listen", "files-api": "files.listen",
    "grpc": "grpc.listen",
    "kafka": "kafka.listen", "sync": "sync.http.listen", "tables": "projections.http.listen",
    "webdav": "files.http.listen",
  ]

  /// Replaces the addresses of listeners by those of the sockets that the service manager has passed under their names.
  ///
  /// They become part of the configuration, so that the rules for ports on the network see the real addresses.
  package mutating func adoptInheritedSockets() throws {
    let sockets: [InheritedSocket]
    do { sockets = try InheritedSocket.adoptAll() } catch {
      throw CommandFailure(
        .configuration, "the sockets of LISTEN_FDS cannot be used: \(error)",
        hint: "a socket unit needs ListenStream= and Accept=no")
    }
    for (name, named) in Dictionary(grouping: sockets, by: \.name) {
      guard let key = Self.listenKeys[name] else {
        throw CommandFailure(
          .configuration,
          "the socket \(named[0].address) is named \(Quoting.quoted(name)), which is not a listener",
          hint: "set FileDescriptorName= to one of \(Self.listenKeys.keys.sorted().joined(separator: ", "))")
      }
      settings.removeAll { $0.hasPrefix("\(key)=") }
      settings.append(
        "\(key)=[\(named.map { Quoting.quoted($0.address.description) }.joined(separator: ","))]")
    }
  }
}
