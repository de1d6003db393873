package import Core
package import Runtime
package import TLS

/// The connections on which a mount exchanges large content with any node of a cluster: see `Wormfs_ContentRequest`.
public enum ContentProtocol {
  /// For ALPN.
  public static let name = "varve-content/1"
  /// A follower relays the connections with all other TLS server names to the leader, without decrypting them.
  public static let serverName = "content.varve.invalid"
  /// The limit on frames that have no content.
  package static let messageBytesMaximum = 4096
  /// A node closes a connection after this time without a request.
  package static let idleTimeout = Duration.seconds(60)
  package static let depositTimeout = Duration.seconds(10)
}

extension Transport {
  package mutating func write(frame pieces: [ByteBuffer]) {
    output.append(bigEndian: UInt32(pieces.reduce(0) { $0 + $1.count }))
    for piece in pieces { write(piece) }
  }

  /// Appends the next frame to a buffer.
  package mutating func receiveFrame(
    into buffer: inout ByteBuffer, bytesMaximum: Int, until deadline: MonotonicInstant
  )
    async throws(NetworkError)
  {
    var prefix = ByteBuffer()
    try await receive(exactly: 4, into: &prefix, until: deadline, yieldsToDraining: true)
    let count = (0..<4).reduce(0) { $0 << 8 | Int(prefix[$1]) }
    guard count <= bytesMaximum else { throw .inputLimit(bytes: bytesMaximum) }
    try await receive(exactly: count, into: &buffer, until: deadline)
  }

  /// Sends the pending frames, and returns the next frame of the peer.
  package mutating func nextFrame(
    bytesMaximum: Int = ContentProtocol.messageBytesMaximum, within timeout: Duration
  )
    async throws(NetworkError) -> ByteBuffer
  {
    let deadline = loop.deadline(in: timeout)
    var frame = ByteBuffer()
    try await flush(until: deadline)
    try await receiveFrame(into: &frame, bytesMaximum: bytesMaximum, until: deadline)
    return frame
  }
}
