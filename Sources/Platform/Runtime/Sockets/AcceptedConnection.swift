import Glibc
import Synchronization

/// The record by which operators see and close a connection of a named `SocketServer`.
///
/// The protocol adds what it learns about its client. Bytes are counted by the kernel anyway, so reads and writes pay nothing for it.
public final class AcceptedConnection: Sendable {
  public struct Client: Sendable {
    public var user: String?
    /// The application, device or library, as the client names it.
    public var software: String?
    public var subscriptions: Int?
  }

  /// The counters of a TCP socket.
  public struct Traffic: Sendable {
    public let receivedBytes, sentBytes, queuedBytes: UInt64
  }

  public struct Status: Sendable {
    /// Unique within the process.
    public let number: UInt64
    public let server: String
    public let peer: SocketAddress
    public let openedAt: Timestamp
    public let client: Client
    /// Nil for a Unix socket, and for a connection that another node relays.
    public let traffic: Traffic?
    /// The bytes per second in both directions since an earlier listing, or else since the connection was accepted.
    public let rate: Double
  }

  private struct State {
    var client = Client()
    var measuredAt: MonotonicInstant
    var measuredBytes: UInt64 = 0
    var rate = 0.0
  }

  private static let count = Atomic<UInt64>(0)
  private static let nameBytesMaximum = 256

  private let number = count.wrappingAdd(1, ordering: .relaxed).newValue
  private let server: String
  private let peer: SocketAddress
  private let openedAt: Timestamp
  /// False on the admin port, where operators would see and close their own connections.
  fileprivate let isListed: Bool
  private let state: LockedValue<State>

  init(server: String, peer: SocketAddress, isListed: Bool, on loop: EventLoop) {
    self.isListed = isListed
    self.server = server
    self.peer = peer
    openedAt = loop.time.wall
    state = LockedValue(State(measuredAt: loop.now))
  }

  public func identify(user: String?, software: String? = nil) {
    func shortened(_ name: String) -> String {
      if name.utf8.count <= Self.nameBytesMaximum { return name }
      return String(decoding: name.utf8.prefix(Self.nameBytesMaximum), as: UTF8.self)
    }
    state.withLock {
      $0.client.user = user.map(shortened)
      $0.client.software = software.map(shortened)
    }
  }

  public func setSubscriptions(_ count: Int) { state.withLock { $0.client.subscriptions = count } }

  fileprivate func status(of descriptor: Int32, at now: MonotonicInstant) -> Status {
    let traffic = Self.traffic(of: descriptor)
    return state.withLock { state in
      let seconds = now.since(state.measuredAt) / .seconds(1)
      if let traffic, seconds >= 1 {
        let bytes = traffic.receivedBytes &+ traffic.sentBytes
        state.rate = Double(bytes &- state.measuredBytes) / seconds
        state.measuredAt = now
        state.measuredBytes = bytes
      }
      return Status(
        number: number, server: server, peer: peer, openedAt: openedAt, client: state.client,
        traffic: traffic,
        rate: state.rate)
    }
  }

  private static func traffic(of descriptor: Int32) -> Traffic? {
    // Glibc's `tcp_info` ends before these members of the kernel's.
    let bytesAcked = 120
    let bytesReceived = 128
    let notSentBytes = 144
    let size = 148
    return withUnsafeTemporaryAllocation(byteCount: size, alignment: 8) { info in
      var length = socklen_t(size)
      guard getsockopt(descriptor, Int32(IPPROTO_TCP), TCP_INFO, info.baseAddress, &length) == 0,
        length == size
      else { return nil }
      return Traffic(
        receivedBytes: info.load(fromByteOffset: bytesReceived, as: UInt64.self),
        sentBytes: info.load(fromByteOffset: bytesAcked, as: UInt64.self),
        queuedBytes: UInt64(info.load(fromByteOffset: notSentBytes, as: UInt32.self)))
    }
  }
}

extension EventLoopGroup {
  /// Returns the open connections of all named servers.
  public func acceptedConnections() async -> [AcceptedConnection.Status] { await select { _, _ in true } }

  /// Shuts connections down, and returns their number. Their tasks end as if the clients had disconnected.
  public func closeConnections(where matches: @escaping @Sendable (AcceptedConnection.Status) -> Bool) async
    -> Int
  {
    await select { status, descriptor in matches(status) && Glibc.shutdown(descriptor, Int32(SHUT_RDWR)) == 0
    }.count
  }

  /// Calls `body` on the loop of each connection, where its descriptor cannot be closed and reused meanwhile.
  private func select(_ body: @escaping @Sendable (AcceptedConnection.Status, Int32) -> Bool) async
    -> [AcceptedConnection.Status]
  {
    var all: [AcceptedConnection.Status] = []
    for loop in loops {
      all += await loop.run { () async -> [AcceptedConnection.Status] in
        var selected: [AcceptedConnection.Status] = []
        for descriptor in 0..<Int32(loop.core.pointee.descriptors.count) {
          if descriptor % 256 == 255 { await loop.yield() }
          guard let connection = loop.core.pointee.descriptors[descriptor].pointee.accepted,
            connection.isListed
          else { continue }
          let status = connection.status(of: descriptor, at: loop.now)
          if body(status, descriptor) { selected.append(status) }
        }
        return selected
      }
    }
    return all
  }
}
