public import Core
import Runtime

/// The place from which a server sends its binlog.
public enum BinlogStart: Sendable {
  case position(BinlogPosition)
  /// After these transactions, which must be those of the server's kind.
  case after(GTIDSet)
}

extension MySQLConnection {
  /// The interval in which the server sends a heartbeat.
  private static var heartbeatNanoseconds: Int { 5_000_000_000 }

  /// Requests the binlog. From then on `receiveEvent` returns its events, and no other command can be sent.
  ///
  /// - Parameters:
  ///   - serverID: the id of this client. It must differ from those of the servers and of their other replicas.
  ///   - acknowledges: take part in semi-synchronous replication.
  public mutating func startBinlog(
    from start: BinlogStart, serverID: UInt32, acknowledges: Bool = false
  ) async throws(MySQLError) {
    // Servers read the variables with the names that their version knows.
    try await execute(
      """
      SET @master_binlog_checksum = 'CRC32', @source_binlog_checksum = 'CRC32', \
      @master_heartbeat_period = \(Self.heartbeatNanoseconds), @source_heartbeat_period = \(Self.heartbeatNanoseconds), \
      @mariadb_slave_capability = 4, @slave_uuid = UUID(), @replica_uuid = @slave_uuid, \
      @rpl_semi_sync_slave = \(acknowledges ? 1 : 0), @rpl_semi_sync_replica = \(acknowledges ? 1 : 0)
      """)
    var registration = ByteBuffer()
    registration.append(littleEndian: serverID)
    registration.append(repeating: 0, count: 3)  // host, user and password
    registration.append(repeating: 0, count: 2 + 4 + 4)  // port, rank and source
    try await send(.registerReplica, registration)
    if let error = ServerResponse.error(try await receivePacket()) { throw error }
    // The beginning of an event names its table, so that a row that is too large concerns no other table.
    truncateLargePackets()
    var request = ByteBuffer()
    switch start {
    case .position(let position):
      guard let offset = UInt32(exactly: position.offset) else {
        throw .unsupported("a start at \(position), beyond 4 GiB,")
      }
      request.append(littleEndian: offset)
      request.append(littleEndian: 0 as UInt16)
      request.append(littleEndian: serverID)
      request.append(position.file)
      try await send(.binlogDump, request)
    case .after(let transactions) where isMariaDB:
      try await execute(
        "SET @slave_connect_state = '\(transactions)', @slave_gtid_strict_mode = 1, @slave_gtid_ignore_duplicates = 0"
      )
      request.append(littleEndian: 4 as UInt32)
      request.append(littleEndian: 0 as UInt16)
      request.append(littleEndian: serverID)
      try await send(.binlogDump, request)
    case .after(let transactions):
      request.append(littleEndian: 4 as UInt16)  // the transactions follow
      request.append(littleEndian: serverID)
      request.append(littleEndian: 0 as UInt32)  // no file
      request.append(littleEndian: 4 as UInt64)
      let set = transactions.encoded
      request.append(littleEndian: UInt32(set.count))
      request.append(set)
      try await send(.binlogDumpGTID, request)
    }
  }

  /// Removes what precedes an event in its packet.
  ///
  /// - Returns: the event, and whether the server waits for an acknowledgement.
  public static func event(
    in packet: ByteBuffer, acknowledges: Bool
  ) throws(MySQLError) -> (event: ByteBuffer, isAwaited: Bool) {
    if let error = ServerResponse.error(packet) { throw error }
    if ServerResponse.isEnd(packet) { throw .network(.closed) }
    guard packet.count > 3, packet[0] == 0 else { throw .malformed("a packet without an event") }
    if acknowledges && packet[1] == 0xef {
      return (packet.slice(from: 3, count: packet.count - 3), packet[2] == 1)
    }
    return (packet.slice(from: 1, count: packet.count - 1), false)
  }

  /// Acknowledges all events up to a position, in semi-synchronous replication.
  public mutating func acknowledge(_ position: BinlogPosition) async throws(MySQLError) {
    var response = ByteBuffer()
    response.append(0xef as UInt8)
    response.append(littleEndian: position.offset)
    response.append(position.file)
    try await sendUnasked(response)
  }
}
