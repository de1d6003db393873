import Glibc
import Testing

@testable import Runtime

extension SocketAddress {
  /// The address after conversion to and from `sockaddr`.
  var throughKernelForm: SocketAddress? {
    withSockaddr { pointer, length in
      var storage = sockaddr_storage()
      memcpy(&storage, pointer, Int(length))
      return SocketAddress(storage, length: length)
    }
  }
}

@Suite struct SocketAddressTests {
  @Test(arguments: [
    "127.0.0.1:80", "0.0.0.0:0", "255.255.255.255:65535", "[::1]:8080", "[2001:db8::1]:443", "[fe80::1%2]:1",
    "unix:/run/varve.sock", "unix:@varve", "unix:relative.sock",
  ])
  func textRoundTrips(_ text: String) throws {
    #expect(try SocketAddress(text).description == text)
  }

  @Test(arguments: [
    "", ":", "80", "127.0.0.1", "127.0.0.1:", "127.0.0.1:65536", "127.0.0.1:-1", "127.0.0.1:+80",
    "127.0.0.1: 80",
    "127.0.0.1:080808", "127.0.0.1:８０", "256.0.0.1:80", "127.1:80", "localhost:80", "::1:80", "[::1]",
    "[::1]80",
    "[::1:80", "::1]:80", "[127.0.0.1]:80", "[]:80", "[::1%eth0]:80", "[::1%]:80", "[::1%4294967296]:80",
    "127.0.0.1%1:80", "127.0.0.1\0:80", "[::1\0]:80", "unix:", "unix:a\0b",
    "unix:/" + String(repeating: "x", count: 107),
  ])
  func refusesInvalidAddresses(_ text: String) {
    #expect(throws: NetworkError.malformedAddress(text)) { try SocketAddress(text) }
  }

  @Test func acceptsLongestUnixPath() throws {
    let path = "/" + String(repeating: "x", count: 106)
    #expect(try SocketAddress("unix:" + path) == .unix(path: path))
  }

  @Test(arguments: [
    ("::ffff:192.0.2.1", "192.0.2.1"), ("::1", "::1"), ("10.0.0.1", "10.0.0.1"),
    ("::fffe:1.2.3.4", "::fffe:102:304"),
  ])
  func canonicalizesIPv4MappedAddresses(_ text: String, canonical: String) throws {
    #expect(try #require(IPAddress(text)).canonical.description == canonical)
  }

  @Test(arguments: [
    "127.0.0.1:7", "[2001:db8::1]:443", "[fe80::1%2]:1", "unix:/run/varve.sock", "unix:@varve",
  ])
  func convertsToAndFromSockaddr(_ text: String) throws {
    let address = try SocketAddress(text)
    #expect(address.throughKernelForm == address)
  }
}

@Suite struct ListeningSocketTests {
  private func mode(_ path: String) -> UInt32? {
    var status = stat()
    return lstat(path, &status) == 0 ? status.st_mode & 0o7777 : nil
  }

  @Test func reportsKernelAssignedPort() throws {
    let socket = try ListeningSocket(.ip(.loopbackV4, port: 0))
    #expect(socket.address.port != 0)
    #expect(socket.address.ip == .loopbackV4)
  }

  @Test func refusesAPortInUse() throws {
    let first = try ListeningSocket(.ip(.loopbackV4, port: 0))
    #expect(throws: NetworkError.addressInUse(first.address)) { try ListeningSocket(first.address) }
  }

  @Test func sharesPortWithOption() throws {
    var options = ListeningSocket.Options()
    options.sharesPort = true
    let first = try ListeningSocket(.ip(.loopbackV4, port: 0), options)
    let second = try ListeningSocket(first.address, options)
    #expect(second.address == first.address)
    #expect(throws: NetworkError.addressInUse(first.address)) { try ListeningSocket(first.address) }
  }

  @Test func reportsUnavailableAddress() throws {
    let address = SocketAddress.ip(.v4(0xc000_0201), port: 0)
    #expect(throws: NetworkError.cannotListen(address, SystemError(code: EADDRNOTAVAIL, operation: "bind"))) {
      try ListeningSocket(address)
    }
  }

  @Test func unixSocketHasModeAndRemovesFile() throws {
    let path = temporaryPath("mode")
    var options = ListeningSocket.Options()
    options.mode = 0o604
    do {
      let socket = try ListeningSocket(.unix(path: path), options)
      #expect(mode(path) == 0o604)
      #expect(socket.address == .unix(path: path))
    }
    #expect(mode(path) == nil)
  }

  @Test func replacesStaleUnixSocket() throws {
    let path = temporaryPath("dead")
    let stale = socket(AF_UNIX, Int32(SOCK_STREAM.rawValue), 0)
    _ = SocketAddress.unix(path: path).withSockaddr { bind(stale, $0, $1) }
    close(stale)
    #expect(mode(path) != nil)
    let socket = try ListeningSocket(.unix(path: path))
    #expect(mode(path) == 0o660)
    withExtendedLifetime(socket) {}
  }

  @Test func refusesUnixSocketInUse() throws {
    let path = temporaryPath("alive")
    let first = try ListeningSocket(.unix(path: path))
    #expect(throws: NetworkError.addressInUse(.unix(path: path))) { try ListeningSocket(.unix(path: path)) }
    #expect(mode(path) != nil)
    withExtendedLifetime(first) {}
  }

  @Test func doesNotReplaceRegularFile() throws {
    let path = temporaryPath("file")
    close(open(path, O_CREAT | O_WRONLY, 0o600))
    defer { unlink(path) }
    #expect(throws: NetworkError.addressInUse(.unix(path: path))) { try ListeningSocket(.unix(path: path)) }
    #expect(mode(path) == 0o600)
  }

  @Test func doesNotRemoveSocketOfSuccessor() throws {
    let path = temporaryPath("replaced")
    let successor: ListeningSocket
    do {
      let first = try ListeningSocket(.unix(path: path))
      unlink(path)
      successor = try ListeningSocket(.unix(path: path))
      withExtendedLifetime(first) {}
    }
    #expect(mode(path) == 0o660)
    withExtendedLifetime(successor) {}
  }
}

@Suite struct SystemErrorTests {
  @Test(arguments: [
    (ENOENT, "open", "open: ENOENT (No such file or directory)"),
    (ENOSPC, "write", "write: ENOSPC (No space left on device)"),
    (99_999, "ioctl", "ioctl: errno 99999 (unknown error)"),
  ])
  func descriptionHasOperationAndError(code: Int32, operation: String, text: String) {
    #expect(SystemError(code: code, operation: operation).description == text)
  }

  @Test func lastReadsErrno() {
    #expect(close(-1) == -1)
    #expect(SystemError.last("close") == SystemError(code: EBADF, operation: "close"))
  }
}
