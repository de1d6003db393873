import CLinux
import Glibc

/// An IPv4 or IPv6 address without a port.
public enum IPAddress: Hashable, Sendable {
  /// IPv4, most significant byte first.
  case v4(UInt32)
  /// IPv6: the upper and lower half, and the interface index of a link-local address (otherwise 0).
  case v6(UInt64, UInt64, scope: UInt32)

  /// The unspecified address `::`; a listener on it accepts IPv4 connections too.
  public static let anyV6 = IPAddress.v6(0, 0, scope: 0)
  public static let loopbackV4 = IPAddress.v4(0x7f00_0001)
  public static let loopbackV6 = IPAddress.v6(0, 1, scope: 0)

  /// Parses "192.0.2.1", "2001:db8::1" or "fe80::1%2"; nil for anything else.
  public init?(_ text: some StringProtocol) {
    let parts = String(text).utf8.split(
      separator: UInt8(ascii: "%"), maxSplits: 1, omittingEmptySubsequences: false)
    // inet_pton stops at a NUL byte and accepts the text before it.
    guard let address = String(parts[0]), !address.utf8.contains(0) else { return nil }
    var four = in_addr()
    var six = in6_addr()
    if inet_pton(AF_INET6, address, &six) == 1 {
      var scope: UInt32 = 0
      if parts.count == 2 {
        guard parts[1].allSatisfy({ $0 >= 0x30 && $0 <= 0x39 }), let number = UInt32(Substring(parts[1]))
        else {
          return nil
        }
        scope = number
      }
      self.init(six, scope: scope)
    } else if parts.count == 1 && inet_pton(AF_INET, address, &four) == 1 {
      self = .v4(UInt32(bigEndian: four.s_addr))
    } else {
      return nil
    }
  }

  init(_ address: in6_addr, scope: UInt32) {
    self = withUnsafeBytes(of: address) { bytes in
      .v6(
        UInt64(bigEndian: bytes.load(as: UInt64.self)),
        UInt64(bigEndian: bytes.load(fromByteOffset: 8, as: UInt64.self)), scope: scope)
    }
  }

  /// The same address, with an IPv4-mapped one (::ffff:192.0.2.1) converted to IPv4: a dual-stack listener
  /// reports IPv4 peers in that form.
  public var canonical: IPAddress {
    guard case .v6(0, let low, _) = self, low >> 32 == 0xffff else { return self }
    return .v4(UInt32(truncatingIfNeeded: low))
  }

  /// True for 127.0.0.0/8 and ::1, which only this machine reaches.
  public var isLoopback: Bool {
    if case .v4(let bits) = canonical { return bits >> 24 == 127 }
    return self == .loopbackV6
  }

  var inAddress: in6_addr {
    var address = in6_addr()
    if case .v6(let high, let low, _) = self {
      withUnsafeMutableBytes(of: &address) { bytes in
        bytes.storeBytes(of: high.bigEndian, as: UInt64.self)
        bytes.storeBytes(of: low.bigEndian, toByteOffset: 8, as: UInt64.self)
      }
    }
    return address
  }
}

extension IPAddress: CustomStringConvertible {
  /// The shortest standard form: "192.0.2.1", "2001:db8::1", "fe80::1%2".
  public var description: String {
    switch self {
    case .v4(let bits):
      return "\(bits >> 24).\(bits >> 16 & 255).\(bits >> 8 & 255).\(bits & 255)"
    case .v6(_, _, let scope):
      var address = inAddress
      let text = withUnsafeTemporaryAllocation(of: CChar.self, capacity: Int(INET6_ADDRSTRLEN)) { bytes in
        inet_ntop(AF_INET6, &address, bytes.baseAddress, socklen_t(bytes.count)).map { String(cString: $0) }
      }
      guard let text else { preconditionFailure("INET6_ADDRSTRLEN bytes hold every address") }
      return scope == 0 ? text : "\(text)%\(scope)"
    }
  }
}
