import Glibc
package import Runtime

/// The addresses of this machine, from the kernel and the resolver.
package struct HostInfo: HostInfoSource {
  package init() {}

  /// The first IPv4 address that is not a loopback address, or `localhost`.
  package var address: String {
    var list: UnsafeMutablePointer<ifaddrs>?
    guard getifaddrs(&list) == 0 else { return "localhost" }
    defer { freeifaddrs(list) }
    var next = list
    while let entry = next?.pointee {
      next = entry.ifa_next
      let isUsable = entry.ifa_flags & UInt32(IFF_UP) != 0 && entry.ifa_flags & UInt32(IFF_LOOPBACK) == 0
      guard isUsable, let address = entry.ifa_addr, address.pointee.sa_family == AF_INET else { continue }
      return Self.read(address).description
    }
    return "localhost"
  }

  /// Blocks, which is acceptable before the server starts.
  package func address(of name: String) -> IPAddress? {
    var hints = addrinfo()
    hints.ai_family = AF_INET
    hints.ai_socktype = Int32(SOCK_STREAM.rawValue)
    var list: UnsafeMutablePointer<addrinfo>?
    guard getaddrinfo(name, nil, &hints, &list) == 0, let first = list else { return nil }
    defer { freeaddrinfo(list) }
    return first.pointee.ai_addr.map(Self.read)
  }

  private static func read(_ address: UnsafeMutablePointer<sockaddr>) -> IPAddress {
    .v4(UInt32(bigEndian: UnsafeRawPointer(address).load(as: sockaddr_in.self).sin_addr.s_addr))
  }
}
