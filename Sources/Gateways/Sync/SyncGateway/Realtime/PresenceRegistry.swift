import Core
import Observability
import Runtime
import Sync
import SyncProtocol

/// The presence of connections in spaces. An entry expires unless the connection renews it.
struct PresenceRegistry {
  /// Time after which an entry expires.
  static let lifetime = Duration.seconds(45)
  static let sweepInterval = Duration.seconds(15)
  /// The number of peers after which no further spaces are listed, so that the result of a subscription fits into a frame.
  private static let listedMaximum = SyncLimits.listedBytesMaximum / SyncLimits.presenceBytesMaximum

  /// The expired presence of a connection in a space.
  struct Departure: Equatable {
    let space: SpaceID
    let connection: UUID
  }

  private struct Entry {
    var data: ByteBuffer
    var renewed: MonotonicInstant
  }

  let names: PresencePseudonyms
  private var spaces: [SpaceID: [UUID: Entry]] = [:]
  private var spacesByConnection: [UUID: Set<SpaceID>] = [:]

  init(names: PresencePseudonyms) { self.names = names }

  var isEmpty: Bool { spaces.isEmpty }

  /// Number of spaces with a present connection.
  var spaceCount: Int { spaces.count }

  /// Adds or renews an entry; false when the space is full.
  mutating func set(
    _ connection: UUID, in space: SpaceID, _ data: ByteBuffer, now: MonotonicInstant
  ) -> Bool {
    if let present = spaces[space], present[connection] == nil,
      present.count >= SyncLimits.presentMaximum
    {
      return false
    }
    // A copy: a slice of the message would retain all of it.
    spaces[space, default: [:]][connection] = Entry(data: ByteBuffer(copying: data.readable), renewed: now)
    spacesByConnection[connection, default: []].insert(space)
    return true
  }

  /// Removes an entry; false when there is none.
  mutating func clear(_ connection: UUID, from space: SpaceID) -> Bool {
    guard spacesByConnection[connection]?.remove(space) != nil else { return false }
    if spacesByConnection[connection]?.isEmpty == true { spacesByConnection[connection] = nil }
    removeEntry(of: connection, in: space)
    return true
  }

  /// Removes all entries of a connection.
  ///
  /// - Returns: their spaces, sorted.
  mutating func clear(_ connection: UUID) -> [SpaceID] {
    guard let cleared = spacesByConnection.removeValue(forKey: connection) else { return [] }
    for space in cleared { removeEntry(of: connection, in: space) }
    return cleared.sorted()
  }

  /// The peers in a space, without the caller.
  func peers(in space: SpaceID, except caller: UUID) -> [SubscribeResult.Peer] {
    (spaces[space] ?? [:]).compactMap { connection, entry -> SubscribeResult.Peer? in
      guard connection != caller else { return nil }
      return SubscribeResult.Peer {
        $0.peer = names.name(connection: connection.text(), space: space)
        $0.data = entry.data
      }
    }
    .sorted { $0.peer < $1.peer }
  }

  /// The peers in several spaces, up to a limit. Clients learn of the others when these renew their presence.
  func peers(in spaces: [SpaceID], except caller: UUID) -> [SpaceID: [SubscribeResult.Peer]] {
    var listed: [SpaceID: [SubscribeResult.Peer]] = [:]
    var count = 0
    for space in spaces where count < Self.listedMaximum {
      let present = peers(in: space, except: caller)
      if !present.isEmpty { listed[space] = present }
      count += present.count
    }
    return listed
  }

  /// Removes expired entries.
  mutating func sweep(now: MonotonicInstant) -> [Departure] {
    var departures: [Departure] = []
    for (space, present) in spaces {
      for (connection, entry) in present where now.since(entry.renewed) > Self.lifetime {
        departures.append(Departure(space: space, connection: connection))
      }
    }
    for departure in departures { _ = clear(departure.connection, from: departure.space) }
    return departures
  }

  private mutating func removeEntry(of connection: UUID, in space: SpaceID) {
    spaces[space]?[connection] = nil
    if spaces[space]?.isEmpty == true { spaces[space] = nil }
  }
}

extension ConnectionHub {
  /// Sets the presence of a connection in a space.
  func setPresence(of connection: SyncConnection, in space: SpaceID, _ data: ByteBuffer) {
    guard setPresence(of: connection.id, in: space, data, on: connection.loop) else { return }
    otherNodes?(.presence(connection: connection.id, space: space, data: data))
  }

  /// Broadcasts an ephemeral event of a connection.
  func broadcastEvent(in space: SpaceID, from connection: SyncConnection, _ data: ByteBuffer) {
    broadcastEvent(in: space, from: connection.id, data)
    otherNodes?(.event(connection: connection.id, space: space, data: data))
  }

  /// Clears the presence of a connection in a space.
  func clearPresence(of connection: SyncConnection, in space: SpaceID) {
    guard presence.withLock({ $0.registry.clear(connection.id, from: space) }) else { return }
    broadcastLeft(connection.id, space)
    otherNodes?(.left(connection: connection.id, space: space))
  }

  /// Clears the presence of a connection in all spaces.
  func clearPresence(of connection: SyncConnection) {
    for space in presence.withLock({ $0.registry.clear(connection.id) }) {
      broadcastLeft(connection.id, space)
      otherNodes?(.left(connection: connection.id, space: space))
    }
  }

  // MARK: The clients of this node

  /// Returns false when the space is full.
  @discardableResult
  func setPresence(of connection: UUID, in space: SpaceID, _ data: ByteBuffer, on loop: EventLoop) -> Bool {
    let now = loop.now
    let (isSet, isSweeping) = presence.withLock { state in
      let isSet = state.registry.set(connection, in: space, data, now: now)
      defer { state.isSweeping = state.isSweeping || isSet }
      return (isSet, state.isSweeping)
    }
    guard isSet else { return false }
    if !isSweeping { loop.spawn { await self.sweepPresence(on: loop) } }
    broker.broadcast(in: space, except: connection) {
      .notification(
        PresenceNotification {
          $0.space = space.description
          $0.peer = name(of: connection, in: space)
          $0.data = data
        })
    }
    return true
  }

  func broadcastEvent(in space: SpaceID, from connection: UUID, _ data: ByteBuffer) {
    broker.broadcast(in: space, except: connection) {
      .notification(
        EventNotification {
          $0.space = space.description
          $0.peer = name(of: connection, in: space)
          $0.data = data
        })
    }
  }

  /// - Parameter hasExpired: true notifies the connection itself too.
  func broadcastLeft(_ connection: UUID, _ space: SpaceID, hasExpired: Bool = false) {
    broker.broadcast(in: space, except: hasExpired ? nil : connection) {
      .notification(
        PresenceLeft {
          $0.space = space.description
          $0.peer = name(of: connection, in: space)
        })
    }
  }

  private func name(of connection: UUID, in space: SpaceID) -> String {
    names.name(connection: connection.text(), space: space)
  }

  /// Removes expired presence at intervals, until none is left.
  private func sweepPresence(on loop: EventLoop) async {
    let job = PeriodicJob("sync-presence", every: PresenceRegistry.sweepInterval, time: loop.time, on: loop)
    await job.run(logger: .disabled) { if !sweepPresence(now: loop.now) { throw CancellationError() } }
  }

  /// Removes expired presence; false when none is left.
  private func sweepPresence(now: MonotonicInstant) -> Bool {
    var isSweeping = true
    EventLoop.coalescingWakeups {
      presence.withLock { state in
        // Sent under the lock, so that a presence set at this moment is announced afterwards.
        for departure in state.registry.sweep(now: now) {
          broadcastLeft(departure.connection, departure.space, hasExpired: true)
        }
        state.isSweeping = !state.registry.isEmpty
        isSweeping = state.isSweeping
      }
    }
    return isSweeping
  }
}
