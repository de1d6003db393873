import Foundation

extension SeaweedServer {
  /// A filer, which stores files on a master's volume servers.
  public static func filer(of master: SeaweedServer) throws -> SeaweedServer {
    try start(
      WeedProgram.path,
      { server in
        [
          "filer", "-ip=127.0.0.1", "-port=\(server.port)", "-master=\(master.address)",
          "-defaultStoreDir=\(server.folder.path)", "-localSocket=socket",
        ]
      },
      until: { $0.get("/").contains("200 OK") && accepts($0.grpcPort) })
  }

  /// An S3 gateway.
  ///
  /// - Parameter identities: users and their keys as JSON, or nil for anonymous access.
  public static func gateway(
    of filer: SeaweedServer, identities: String? = nil
  ) throws -> SeaweedServer {
    try start(
      WeedProgram.path,
      { server in
        let users = server.folder.url("users.json")
        if let identities { try Data(identities.utf8).write(to: users) }
        return [
          "s3", "-ip.bind=127.0.0.1", "-port=\(server.port)", "-filer=\(filer.address)",
          "-port.iceberg=0", "-port.lance=0", "-localSocket=socket",
        ] + (identities == nil ? [] : ["-config=\(users.path)"])
      },
      until: { $0.get("/status").contains("200 OK") })
  }
}
