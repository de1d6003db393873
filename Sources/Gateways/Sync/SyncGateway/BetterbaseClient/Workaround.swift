/// The ways in which the server makes up for weaknesses of the client of betterbase-sync (docs/internals/sync-connections.md).
///
/// They cost reconnections and additional pulls, so an operator whose apps do not need one can switch it off.
public enum Workaround: String, CaseIterable, Sendable {
  /// Closes the connection after a refused push, so that the client repeats it (`PushRetries`).
  case refusedPushes = "refused_pushes"
  /// Has the client pull a change while one of its collections may be behind (`CollectionPulls`).
  case collectionPulls = "collection_pulls"
  /// Repeats a pull after which the app was closed (`MissedChanges`).
  case interruptedPulls = "interrupted_pulls"
  /// Adds the records that a push conflicted with to the user's pulls (`MissedChanges`).
  case conflictingRecords = "conflicting_records"
  /// Finds and closes the connections that a client has forgotten (`UnusedConnections`).
  case unusedConnections = "unused_connections"
  /// Limits the connections with the same access token (`ClientSessions`).
  case connectionsPerToken = "connections_per_token"
  /// Postpones notifications while the client rewraps the keys of a space.
  case keyChanges = "key_changes"
  /// Has all subscribers pull when the key of a space has changed.
  case newKeys = "new_keys"
}
