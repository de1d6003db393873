import Core
import Foundation
import Glibc
import Runtime
import TLS
import TestKit

/// A certificate authority with server and client certificates, made by the openssl program.
final class TestAuthority: Sendable {
  /// Shared by all tests.
  static let shared: Result<TestAuthority, any Error> = Result { try TestAuthority() }

  private let folder: String

  /// The path of a file of the authority.
  func path(_ name: String) -> String { "\(folder)/\(name)" }

  /// The files of the certificate called `name`.
  func identity(_ name: String) -> TLSIdentity {
    TLSIdentity(certificateFile: path("\(name).pem"), keyFile: path("\(name).key"))
  }

  private init() throws {
    folder = NSTemporaryDirectory() + "varve-tls-\(Foundation.UUID().uuidString)"
    try FileManager.default.createDirectory(atPath: folder, withIntermediateDirectories: true)
    _ = try InteropProgram.run("bash", ["-euc", Self.script, "make", folder])
    // Held until the process ends, like the certificates themselves.
    atexit { if case .success(let made) = TestAuthority.shared { made.remove() } }
  }

  private func remove() {
    do { try FileManager.default.removeItem(atPath: folder) } catch { print("could not remove \(folder)") }
  }

  private static let script = """
    cd "$1"
    ec="-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2"
    authority() {
      openssl req -x509 $ec -subj "/CN=$2" -keyout "$1.key" -out "$1.pem" \\
        -addext basicConstraints=critical,CA:TRUE -addext keyUsage=critical,keyCertSign
    }
    signed() { # name, subject, extensions, key options, signer
      openssl req -new $4 -nodes -subj "$2" -keyout "$1.key" -out "$1.csr"
      printf '%b' "$3" > "$1.ext"
      openssl x509 -req -in "$1.csr" -CA "$5.pem" -CAkey "$5.key" -CAcreateserial -days 2 \\
        -extfile "$1.ext" -out "$1.leaf"
      cat "$1.leaf" > "$1.pem"
    }
    p256="-newkey ec -pkeyopt ec_paramgen_curve:P-256"
    authority authority "Varve Test Authority"
    authority stranger "Somebody Else"
    signed server "/CN=localhost" "subjectAltName=DNS:localhost,IP:127.0.0.1\\n" "$p256" authority
    signed alpha "/CN=alpha" "subjectAltName=DNS:alpha.example,DNS:www.alpha.example\\n" "$p256" authority
    signed wild "/CN=wild" "subjectAltName=DNS:*.beta.example\\n" "-newkey rsa:2048" authority
    signed unnamed "/CN=Common.Example" "basicConstraints=CA:FALSE\\n" "$p256" authority
    signed client "/O=Varve/CN=alice" \\
      "subjectAltName=DNS:alice.example,URI:spiffe://varve/alice,IP:::1\\nextendedKeyUsage=clientAuth\\n" \\
      "$p256" authority
    signed outsider "/CN=mallory" "extendedKeyUsage=clientAuth\\n" "$p256" stranger
    signed between "/CN=Between" "basicConstraints=critical,CA:TRUE\\nkeyUsage=critical,keyCertSign\\n" \\
      "$p256" authority
    signed chained "/CN=localhost" "subjectAltName=DNS:localhost\\n" "$p256" between
    cat chained.leaf between.leaf > chained.pem
    openssl x509 -req -in server.csr -CA authority.pem -CAkey authority.key -days -1 -extfile server.ext -out expired.pem
    cp server.key expired.key
    openssl ec -in server.key -aes256 -passout pass:secret -out encrypted.key
    openssl req -x509 -newkey rsa:1024 -nodes -days 2 -subj /CN=weak -keyout weak.key -out weak.pem
    echo nonsense > nonsense.pem
    printf -- '-----BEGIN CERTIFICATE-----\\nAAAA\\n-----END CERTIFICATE-----\\n' > broken.pem
    """
}

/// The authority that all tests share.
func authority() throws -> TestAuthority { try TestAuthority.shared.get() }

/// The context of a server named localhost, after `change`.
func serverContext(_ change: (inout TLSServerConfiguration) throws -> Void = { _ in }) throws
  -> TLSServerContext
{
  var configuration = TLSServerConfiguration(identities: [try authority().identity("server")])
  try change(&configuration)
  return try TLSServerContext(configuration)
}

/// The context of a client that trusts the test authority, after `change`.
func clientContext(_ change: (inout TLSClientConfiguration) throws -> Void = { _ in }) throws
  -> TLSClientContext
{
  var configuration = TLSClientConfiguration(trust: .authorities(file: try authority().path("authority.pem")))
  try change(&configuration)
  return try TLSClientContext(configuration)
}

/// A client's and a server's session connected in memory.
struct SessionPair: ~Copyable {
  var client: TLSSession
  var server: TLSSession
  private(set) var clientFailure: TLSConnectionError?
  private(set) var serverFailure: TLSConnectionError?
  /// The maximum number of bytes per transfer.
  var piece = Int.max

  init(
    _ client: TLSClientContext, _ server: TLSServerContext, host: String = "localhost",
    applicationProtocols: [String] = []
  ) throws(TLSConnectionError) {
    self.client = try client.makeSession(host: host, applicationProtocols: applicationProtocols)
    self.server = server.makeSession()
  }

  /// The handshake's error at either end.
  var failure: TLSConnectionError? { clientFailure ?? serverFailure }

  /// Runs the handshake until it completes, or fails and both ends know.
  mutating func handshake() {
    while true {
      if clientFailure == nil {
        do throws(TLSConnectionError) { _ = try client.handshake() } catch { clientFailure = error }
      }
      let sent = Self.transfer(&client, &server, piece)
      if serverFailure == nil {
        do throws(TLSConnectionError) { _ = try server.handshake() } catch { serverFailure = error }
      }
      let received = Self.transfer(&server, &client, piece)
      if !sent && !received { return }
    }
  }

  /// Sends `text` from client to server and returns what arrives.
  mutating func sendFromClient(_ text: String) throws(TLSConnectionError) -> String {
    let bytes = ByteBuffer(text)
    try bytes.withReadableBytes { (bytes) throws(TLSConnectionError) in try client.write(bytes) }
    return try Self.read(&client, &server, piece)
  }

  /// Sends `text` from server to client and returns what arrives.
  mutating func sendFromServer(_ text: String) throws(TLSConnectionError) -> String {
    let bytes = ByteBuffer(text)
    try bytes.withReadableBytes { (bytes) throws(TLSConnectionError) in try server.write(bytes) }
    return try Self.read(&server, &client, piece)
  }

  private static func read(
    _ from: inout TLSSession, _ to: inout TLSSession, _ piece: Int
  ) throws(TLSConnectionError) -> String {
    var buffer = ByteBuffer()
    repeat {
      _ = try to.read(into: &buffer, maximum: 1 << 20)
    } while transfer(&from, &to, piece)
    _ = try to.read(into: &buffer, maximum: 1 << 20)
    return String(decoding: [UInt8](buffer), as: UTF8.self)
  }

  private static func transfer(
    _ from: inout TLSSession, _ to: inout TLSSession, _ piece: Int
  ) -> Bool {
    let count = min(piece, from.outgoing.count)
    if count == 0 { return false }
    to.incoming.append(from.outgoing.split(count))
    return true
  }
}

/// The results of a server's handshakes and connections.
actor Outcomes {
  private(set) var failures: [NetworkError] = []
  private var infos: [TLSInfo?] = []
  private var waiting: [CheckedContinuation<Void, Never>] = []

  func add(_ failure: NetworkError) {
    failures.append(failure)
    wake()
  }

  func add(_ info: TLSInfo?) {
    infos.append(info)
    wake()
  }

  private func wake() {
    for waiter in waiting { waiter.resume() }
    waiting = []
  }

  /// The first failure, once there is one.
  func firstFailure() async -> NetworkError {
    while failures.isEmpty { await withCheckedContinuation { waiting.append($0) } }
    return failures[0]
  }

  /// The sessions of the first `count` connections.
  func first(_ count: Int) async -> [TLSInfo] {
    while infos.count < count { await withCheckedContinuation { waiting.append($0) } }
    return infos[..<count].compactMap { $0 }
  }
}

/// A server that sends back what it receives, over TLS when it has a context.
struct EchoServer {
  let server: SocketServer
  let outcomes = Outcomes()

  var address: SocketAddress { server.address }
  var port: UInt16 { server.address.port ?? 0 }

  init(on group: EventLoopGroup, _ context: TLSServerContext?) throws {
    let outcomes = outcomes
    server = try SocketServer(listeningAt: .ip(.loopbackV4, port: 0), on: group) { connection in
      do throws(NetworkError) {
        var transport: Transport
        if let context {
          transport = try await Transport.accept(connection, context)
        } else {
          transport = Transport(connection)
        }
        await outcomes.add(transport.security)
        try await echo(&transport)
      } catch {
        await outcomes.add(error)
      }
    }
  }
}

/// Sends back what arrives until the peer has finished, then finishes too.
func echo(_ transport: inout Transport) async throws(NetworkError) {
  while try await transport.receive(yieldsToDraining: true) > 0 {
    transport.write(transport.input.split(transport.input.count))
    try await transport.flush()
  }
  try await transport.finishWriting()
}

extension Transport {
  /// Receives until the peer has finished, or `count` bytes are there.
  mutating func receiveAll(_ count: Int = .max) async throws(NetworkError) -> [UInt8] {
    inputBytesMaximum = .max
    while input.count < count, try await receive() > 0 {}
    let bytes = [UInt8](input)
    input.clear()
    return bytes
  }

  /// Sends `bytes`, finishes, and returns what came back.
  mutating func exchange(_ bytes: [UInt8]) async throws(NetworkError) -> [UInt8] {
    output.append(contentsOf: bytes)
    try await finishWriting()
    return try await receiveAll()
  }
}

/// A client's transport to `address`, over TLS when it has a context. On the loop only.
func connect(
  _ address: SocketAddress, _ context: TLSClientContext?, host: String = "localhost",
  applicationProtocols: [String] = []
) async throws(NetworkError) -> Transport {
  let connection = try await onThisLoop().connect(to: address)
  guard let context else { return Transport(connection) }
  return try await Transport.connect(
    connection, context, host: host, applicationProtocols: applicationProtocols)
}

/// The caller's event loop.
func onThisLoop() -> EventLoop {
  guard let loop = EventLoop.current else { preconditionFailure("not on a loop") }
  return loop
}

/// `count` pseudorandom bytes from `seed`.
func pattern(_ count: Int, seed: UInt64 = 1) -> [UInt8] {
  let random = SeededRandom(seed: seed)
  return [UInt8](unsafeUninitializedCapacity: count) { bytes, initialized in
    random.fill(UnsafeMutableRawBufferPointer(bytes))
    initialized = count
  }
}
