import Core
public import Runtime
public import TLS

public enum RedisError: Error, Hashable, Sendable {
  case network(NetworkError)
  /// The server refused a command.
  case refused(String)
  case malformed(String)
}

extension RedisError: CustomStringConvertible {
  public var description: String {
    switch self {
    case .network(let error): "\(error)"
    case .refused(let message): message
    case .malformed(let what): "malformed reply: \(what)"
    }
  }
}

/// The address of a Redis server, and the account to use.
public struct RedisAddress: Hashable, Sendable {
  public var host: String
  public var port: UInt16
  /// Empty for the default user.
  public var user = ""
  /// Empty for a server without passwords.
  public var password = ""
  public var database = 0

  public init(host: String, port: UInt16 = 6379) {
    self.host = host
    self.port = port
  }
}

/// A Redis client with one connection, which is made when it is needed, and again after it was lost. Callers take turns.
///
/// `@unchecked Sendable`: confined to its event loop.
public final class RedisClient: @unchecked Sendable {
  private static let timeout = Duration.seconds(10)

  private let address: @Sendable () -> RedisAddress
  private let tls: TLSClientContext?
  private let loop: EventLoop
  private let mutex = AsyncMutex()
  private var transport: Transport?

  /// - Parameter address: called for each connection, since the password may have changed.
  public init(tls: TLSClientContext?, on loop: EventLoop, address: @escaping @Sendable () -> RedisAddress) {
    self.address = address
    self.tls = tls
    self.loop = loop
  }

  /// Sends commands together and returns their replies. An error of the server is a reply. Call it on the loop.
  ///
  /// After a lost connection it is unknown which commands were executed.
  public func execute(_ commands: [[String]]) async throws(RedisError) -> [RedisValue] {
    precondition(loop.isCurrent, "a client is used on its loop")
    await mutex.lock()
    defer { mutex.unlock() }
    let isReused = transport != nil
    do throws(RedisError) {
      return try await exchange(commands)
    } catch .network(.closed) where isReused {
      // The server closes idle connections.
      return try await exchange(commands)
    }
  }

  /// Sends a command and returns its reply.
  ///
  /// - Throws: `.refused` if the server does not accept it.
  @discardableResult
  public func execute(_ command: String...) async throws(RedisError) -> RedisValue {
    let reply = try await execute([command])[0]
    if case .error(let message) = reply { throw .refused(message) }
    return reply
  }

  private func exchange(_ commands: [[String]]) async throws(RedisError) -> [RedisValue] {
    let deadline = loop.deadline(in: Self.timeout)
    var current: Transport
    if let kept = transport.take() { current = kept } else { current = try await connect(until: deadline) }
    let replies = try await Self.exchange(commands, &current, until: deadline)
    transport = consume current
    return replies
  }

  private func connect(until deadline: MonotonicInstant) async throws(RedisError) -> Transport {
    let address = address()
    var created: Transport
    do throws(NetworkError) {
      let connection = try await loop.connect(toHost: address.host, port: address.port, until: deadline)
      if let tls {
        created = try await Transport.connect(connection, tls, host: address.host, until: deadline)
      } else {
        created = Transport(connection)
      }
    } catch {
      throw .network(error)
    }
    created.inputBytesMaximum = RedisReplyParser.bulkBytesMaximum + RedisReplyParser.lineBytesMaximum
    var commands: [[String]] = []
    if !address.password.isEmpty {
      commands.append(["AUTH"] + (address.user.isEmpty ? [] : [address.user]) + [address.password])
    }
    if address.database != 0 { commands.append(["SELECT", "\(address.database)"]) }
    for case .error(let message) in try await Self.exchange(commands, &created, until: deadline) {
      throw .refused(message)
    }
    return created
  }

  private static func exchange(
    _ commands: [[String]], _ transport: inout Transport, until deadline: MonotonicInstant
  ) async throws(RedisError) -> [RedisValue] {
    for command in commands {
      transport.output.append("*\(command.count)\r\n")
      for part in command { transport.output.append("$\(part.utf8.count)\r\n\(part)\r\n") }
    }
    do throws(NetworkError) { try await transport.flush(until: deadline) } catch { throw .network(error) }
    var replies: [RedisValue] = []
    while replies.count < commands.count {
      if let reply = try RedisReplyParser.next(from: &transport.input) {
        replies.append(reply)
        continue
      }
      do throws(NetworkError) {
        if try await transport.receive(until: deadline) == 0 { throw .closed }
      } catch {
        throw .network(error)
      }
    }
    // The next command would take these bytes for its reply.
    guard transport.input.isEmpty else { throw .malformed("more replies than commands") }
    return replies
  }

}
