import Glibc
import Runtime

/// A TCP port of 127.0.0.1 that no other test gets while this process runs, so that it stays free until its server starts, and
/// while that restarts. The same holds for the port 10,000 above, which SeaweedFS uses for gRPC.
///
/// Both are below the kernel's ephemeral range (from 32768 on), where connections and servers with port 0 could take them.
public func freePort() throws -> UInt16 {
  try reservedPorts.withLock { ports in
    while true {
      if ports.isEmpty { ports = try reserveBlock() }
      let port = ports.removeFirst()
      if isFree(port) && isFree(port + 10_000) { return port }
    }
  }
}

/// The rest of the block that was reserved last.
private let reservedPorts = LockedValue<Range<UInt16>>(0..<0)

/// A block belongs to the process that has bound its first port for UDP. free_port.py does the same.
private func reserveBlock() throws -> Range<UInt16> {
  let length: UInt16 = 100
  let socket = Glibc.socket(AF_INET, Int32(SOCK_DGRAM.rawValue | SOCK_CLOEXEC.rawValue), 0)
  for first in stride(from: 12_000 as UInt16, to: 22_000, by: Int(length)).shuffled() {
    if withLoopback(first, { bind(socket, $0, $1) }) == 0 { return first..<first + length }
  }
  close(socket)
  throw TestFailure("all ports from 12000 to 22000 are reserved")
}

private func isFree(_ port: UInt16) -> Bool {
  let socket = Glibc.socket(AF_INET, Int32(SOCK_STREAM.rawValue | SOCK_CLOEXEC.rawValue), 0)
  defer { close(socket) }
  // A child process that is being started holds a copy of the socket for a moment, which must not keep the server out.
  var isOn: Int32 = 1
  setsockopt(socket, SOL_SOCKET, SO_REUSEADDR, &isOn, socklen_t(MemoryLayout<Int32>.size))
  return withLoopback(port) { bind(socket, $0, $1) } == 0
}

/// Calls `body` with the address of a port on 127.0.0.1.
func withLoopback(_ port: UInt16, _ body: (UnsafePointer<sockaddr>, socklen_t) -> Int32) -> Int32 {
  var address = sockaddr_in()
  address.sin_family = sa_family_t(AF_INET)
  address.sin_port = port.bigEndian
  address.sin_addr.s_addr = UInt32(0x7f00_0001).bigEndian
  return withUnsafePointer(to: &address) {
    $0.withMemoryRebound(to: sockaddr.self, capacity: 1) {
      body($0, socklen_t(MemoryLayout<sockaddr_in>.size))
    }
  }
}
