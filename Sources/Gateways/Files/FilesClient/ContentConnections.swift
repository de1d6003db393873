import Core
import FilesProtocol
import Observability
import Protobuf
import Runtime
import TLS

/// The connections of `ContentProtocol` on one event loop. A connection serves one read or one deposit at a time.
///
/// `@unchecked Sendable`: confined to its loop.
final class ContentConnections: @unchecked Sendable {
  private final class Link {
    var transport: Transport
    var expiry = MonotonicInstant.never

    init(_ transport: consuming Transport) { self.transport = transport }
  }

  private struct Node {
    let address: HostPort
    /// Nil until the node has responded, and after a failure.
    var id: String?
    var idle: [Link] = []
    var avoidedUntil = MonotonicInstant(nanoseconds: 0)
    var probe: Task<Void, Never>?
  }

  /// Limits the connections to each node too.
  private static let readsMaximum = 8
  private static let timeout = Duration.seconds(2)
  private static let avoidance = Duration.seconds(10)

  let loop: EventLoop
  private let tls: TLSClientContext
  private let logger: Logger
  private let reads = AsyncSemaphore(permits: ContentConnections.readsMaximum)
  private var nodes: [Node]

  init(to addresses: [HostPort], _ tls: TLSClientContext, on loop: EventLoop, logger: Logger) {
    nodes = addresses.map { Node(address: $0) }
    self.tls = tls
    self.loop = loop
    self.logger = logger
  }

  /// Appends the responses to `content`, up to the first that fails. All nodes work at the same time.
  ///
  /// - Parameter near: the index of the node that stands in for holders which are out of reach.
  func read(
    _ parts: [(holder: String, request: Wormfs_ContentRequest)], near: Int, into content: inout ByteBuffer
  ) async {
    do { try await reads.acquire() } catch { return }
    defer { reads.release() }
    for node in nodes.indices where node != near { probe(node) }
    let route = parts.map { part in nodes.firstIndex { $0.id == part.holder } ?? near }.prefix {
      !isAvoided($0)
    }
    var links = [Int: Link]()
    var current = near
    var valid = content.count
    var hasGap = false
    do {
      for node in Set(route) {
        current = node
        let link = try await link(to: node)
        for (part, target) in zip(parts, route) where target == node {
          link.transport.write(frame: [try part.request.serializedBytes()])
        }
        try await link.transport.flush(until: loop.deadline(in: Self.timeout))
        links[node] = link
      }
      for (part, node) in zip(parts, route) {
        current = node
        let count = Int(part.request.length)
        try await links[node]?.transport.receiveFrame(
          into: &content, bytesMaximum: count, until: loop.deadline(in: Self.timeout))
        hasGap = hasGap || content.count != valid + count
        if !hasGap { valid += count }
      }
      for (node, link) in links { keep(link, to: node) }
    } catch {
      avoid(current, after: error)
    }
    content.truncate(to: valid)
  }

  /// Runs `body` with the name of a deposit. Returns nil if the node does not take the content.
  func withDeposit<Output, Failure: Error>(
    of pieces: [ByteBuffer], on node: Int, _ body: (ByteBuffer) async throws(Failure) -> Output
  ) async throws(Failure) -> Output? {
    if isAvoided(node) { return nil }
    var request = Wormfs_ContentRequest()
    request.length = UInt32(pieces.reduce(0) { $0 + $1.count })
    let (used, name): (Link, ByteBuffer)
    do {
      used = try await link(to: node)
      used.transport.write(frame: [try request.serializedBytes()])
      name = try await used.transport.nextFrame(within: Self.timeout)
      if !name.isEmpty {
        used.transport.write(frame: pieces)
        _ = try await used.transport.nextFrame(within: ContentProtocol.depositTimeout)
      }
    } catch {
      avoid(node, after: error)
      return nil
    }
    defer { keep(used, to: node) }
    return name.isEmpty ? nil : try await body(name)
  }

  func close() async {
    for node in nodes.indices {
      nodes[node].probe?.cancel()
      await nodes[node].probe?.value
      nodes[node].idle = []
      nodes[node].avoidedUntil = .never
    }
  }

  /// Learns the ID of a node in the background, so that no read waits for a node that is away.
  private func probe(_ node: Int) {
    guard nodes[node].id == nil, nodes[node].probe == nil, !isAvoided(node) else { return }
    nodes[node].probe = loop.spawn { [self] in
      do { keep(try await link(to: node), to: node) } catch { avoid(node, after: error) }
      nodes[node].probe = nil
    }
  }

  private func link(to node: Int) async throws(NetworkError) -> Link {
    let now = loop.now
    let address = nodes[node].address
    let deadline = loop.deadline(in: Self.timeout)
    nodes[node].idle.removeAll { $0.expiry < now }
    if let link = nodes[node].idle.popLast() { return link }
    let connection = try await loop.connect(toHost: address.host, port: address.port, until: deadline)
    let link = Link(
      try await Transport.connect(
        connection, tls, host: ContentProtocol.serverName, applicationProtocols: [ContentProtocol.name],
        until: deadline))
    let id = try await link.transport.nextFrame(within: Self.timeout)
    nodes[node].id = String(decoding: [UInt8](id), as: UTF8.self)
    return link
  }

  private func keep(_ link: Link, to node: Int) {
    link.expiry = loop.deadline(in: ContentProtocol.idleTimeout / 2)
    if !isAvoided(node) { nodes[node].idle.append(link) }
  }

  private func isAvoided(_ node: Int) -> Bool { loop.now < nodes[node].avoidedUntil }

  private func avoid(_ node: Int, after error: any Error) {
    if Task.isCancelled { return }
    logger.debug(
      "content connection failed", ["node": .describing(nodes[node].address), "cause": .error(error)])
    nodes[node].avoidedUntil = loop.deadline(in: Self.avoidance)
    nodes[node].id = nil
    nodes[node].idle = []
  }
}
