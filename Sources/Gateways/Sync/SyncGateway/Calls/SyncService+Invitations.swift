import Core
import Database
import Projections
import Runtime
import Sync
import SyncProtocol

extension SyncService {
  func createInvitation(
    _ call: CreateInvitationCall, _ connection: SyncConnection
  ) async throws(RPCError) -> Invitation {
    try call.check()
    if let server = call.server, !server.isEmpty {
      return try await forward(call, to: server, for: connection)
    }
    let command = SyncCommand.invite(
      mailbox: call.mailbox, payload: call.payload,
      by: actor(connection, actionsPerHour: SyncLimits.invitationsPerHourMaximum))
    let reply = try await submit(command) { _ in nil }
    hub.announceInvitation(to: call.mailbox)
    guard let id = UUID(bytes: reply.invitationID.readable) else { throw .internal }
    return Invitation(id, call.payload, created: reply.createdMs, expires: reply.expiresMs)
  }

  func listInvitations(
    _ call: ListInvitationsCall, _ connection: SyncConnection
  ) async throws(RPCError) -> ListInvitationsCall.Result {
    let mailbox = try Self.mailbox(of: connection)
    var last: UUID?
    if let after = call.after, !after.isEmpty { last = try Self.id(after) }
    let limit = SyncLimits.invitations(asked: call.limit)
    let now = Self.now(connection)
    let previous = last
    let found = try await view { view throws(DatabaseError) in
      try await view.invitations(in: mailbox, after: previous, limit: limit, at: now)
    }
    connection.workarounds.listedInvitations(of: mailbox)
    var result = ListInvitationsCall.Result()
    // A page ends with the frame. Otherwise anyone could make a mailbox unreadable with long invitations.
    var bytes = 0
    for invitation in found {
      bytes += invitation.payload.utf8.count
      if bytes > SyncLimits.listedBytesMaximum { break }
      result.invitations.append(Invitation(invitation))
    }
    return result
  }

  func getInvitation(
    _ call: GetInvitationCall, _ connection: SyncConnection
  ) async throws(RPCError) -> Invitation {
    let mailbox = try Self.mailbox(of: connection)
    let id = try Self.id(call.id)
    let now = Self.now(connection)
    let found = try await view { view throws(DatabaseError) in
      try await view.invitation(id, in: mailbox, at: now)
    }
    guard let found else { throw Self.notFound }
    return Invitation(found)
  }

  func deleteInvitation(
    _ call: DeleteInvitationCall, _ connection: SyncConnection
  ) async throws(RPCError) -> EmptyResult {
    let mailbox = try Self.mailbox(of: connection)
    let id = try Self.id(call.id)
    _ = try await submit(.deleteInvitation(id, mailbox: mailbox)) { refusal in
      if case .noInvitation = refusal { Self.notFound } else { nil }
    }
    return EmptyResult()
  }

  private static let notFound = RPCError(.notFound, "not found")

  /// Users whose token names no mailbox cannot share one: they would read each other's invitations.
  private static func mailbox(of connection: SyncConnection) throws(RPCError) -> String {
    guard let mailbox = connection.identity.mailbox else {
      throw RPCError(.forbidden, "the token names no mailbox")
    }
    return mailbox
  }

  private static func id(_ text: String) throws(RPCError) -> UUID {
    guard let id = UUID(text) else { throw RPCError(.badRequest, "invalid invitation id") }
    return id
  }

  private static func now(_ connection: SyncConnection) -> Int64 { connection.loop.time.wall.milliseconds }
}

extension Invitation {
  fileprivate init(_ stored: StoredInvitation) {
    self.init(stored.id, stored.payload, created: stored.created, expires: stored.expires)
  }

  /// The times are in milliseconds since 1970.
  fileprivate init(_ id: UUID, _ payload: String, created: Int64, expires: Int64) {
    self.init()
    self.id = id.text()
    self.payload = payload
    self.created = "\(Timestamp(nanoseconds: created * 1_000_000))"
    self.expires = "\(Timestamp(nanoseconds: expires * 1_000_000))"
  }
}
