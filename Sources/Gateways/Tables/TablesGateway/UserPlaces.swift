import Core
import EventLog
import HTTPServer
import Runtime

/// Limits the requests and the streams that one user of an identity provider has open, so that no user crowds out the others.
///
/// Only users with open requests take memory.
final class UserPlaces: Sendable {
  /// It is free again with the last reference.
  final class Place: Sendable {
    private let user: String
    private let places: UserPlaces

    fileprivate init(of user: String, in places: UserPlaces) {
      self.user = user
      self.places = places
    }

    deinit { places.taken.withLock { $0[user] = $0[user].flatMap { $0 > 1 ? $0 - 1 : nil } } }
  }

  private let maximum: Int
  private let subject: String
  private let taken = LockedValue<[String: Int]>([:])

  /// - Parameter subject: what is counted, for the error.
  init(_ maximum: Int, of subject: String) {
    self.maximum = maximum
    self.subject = subject
  }

  /// Returns nil for a client that is not such a user.
  func take(for client: TablesClient) throws(TablesError) -> Place? {
    guard client.rights?.principal?.isEveryUser == true, let user = client.account else { return nil }
    let fits = taken.withLock { taken in
      guard taken[user, default: 0] < maximum else { return false }
      taken[user, default: 0] += 1
      return true
    }
    guard fits else {
      throw .busy("a user may have \(maximum) \(subject) at a time, so this one was not carried out")
    }
    return Place(of: user, in: self)
  }
}

extension Exchange {
  /// The name under which a client without a token has its budget. No principal and no subject begins with a space.
  var guestName: String { " \(clientAddress.map { "\($0)" } ?? "")" }
}
