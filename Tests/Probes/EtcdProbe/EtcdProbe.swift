// A process that supervises etcd and prints its process ID. It replaces itself when it reads a line, which names the client port of
// the next image.
//
//   etcd-probe PROGRAM FOLDER PEER-PORT CLIENT-PORT

import Disk
import Etcd
import Glibc
import Observability
import Runtime
import TLS

@main struct EtcdProbe {
  static func main() async throws {
    ProcessSignals.block()
    let arguments = CommandLine.arguments
    guard arguments.count == 5, let peerPort = UInt16(arguments[3]), let clientPort = UInt16(arguments[4])
    else {
      exit(64)
    }
    let folder = arguments[2]
    var settings = EtcdServerSettings(
      name: "a", directory: FilePath("\(folder)/a"), advertisedHost: "127.0.0.1", listenAddress: .loopbackV4,
      identity: TLSIdentity(certificateFile: "\(folder)/a.pem", keyFile: "\(folder)/a.key"),
      authorityFile: "\(folder)/authority.pem", initialCluster: .new(token: "probe"))
    settings.program = arguments[1]
    settings.peerPort = peerPort
    settings.clientPort = clientPort
    let group = try EventLoopGroup(EventLoopGroup.Configuration(loops: 1))
    let server = try await EtcdServer.start(settings, on: group.next(), logger: .disabled)
    print(server.status.processID ?? 0)
    fflush(nil)

    guard let nextPort = readLine() else { exit(0) }
    server.prepareForExec()
    await group.shutdown()
    execv(arguments[0], (arguments.dropLast() + [nextPort]).map { strdup($0) } + [nil])
    throw SystemError.last("execv")
  }
}
