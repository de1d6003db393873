import Bangumi
import BangumiStore
import Core
import HTTP
import HTTPServer
import JSON
import Runtime

/// The user of a request, by its access token.
struct Viewer: Sendable {
  /// Accounts see NSFW entries after this time.
  private static let adultSeconds: Int64 = 60 * 86_400

  /// 0: anonymous.
  var id: Int64 = 0
  /// Seconds since 1970.
  var registeredAt: Int64 = 0
  /// Nil for tokens from before there were scopes, which allow everything.
  var scopes: Set<String>? = []

  func allowsNSFW(at now: Int64) -> Bool { id != 0 && registeredAt <= now - Self.adultSeconds }

  /// The scopes of a token, as the database has them. A malformed value allows nothing.
  static func scopes(_ stored: String) -> Set<String>? {
    if stored.isEmpty { return nil }
    guard let json = try? JSONValue(parsing: stored) else { return [] }
    if json == .null { return nil }
    guard let object = json.object, object.members.allSatisfy({ [.bool, .null].contains($0.value.kind) })
    else {
      return []
    }
    return Set(object.members.filter { $0.value.bool == true }.map(\.key))
  }
}

enum ViewerKey: RouteContextKey { typealias Value = Viewer }

/// Finds the user of each request.
struct AccessTokenMiddleware: Middleware {
  /// Short, because a token that is removed or has expired goes on working for this long.
  private static let cacheSeconds: Int64 = 2
  private static let cachedMaximum = 10_000
  private static let headerBytesMaximum = 1024

  private struct Cached {
    var viewer: Viewer
    var until: Int64
  }

  private let store: BangumiStorage
  private let time: any TimeSource
  private let cache = LockedValue(BoundedCache<String, Cached>(capacity: cachedMaximum))

  init(_ store: BangumiStorage, time: any TimeSource) {
    self.store = store
    self.time = time
  }

  func respond(
    to exchange: inout Exchange, in context: inout RouteContext, next: Next
  ) async throws(HTTPError) -> HTTPResponse? {
    if let header = exchange.request.fields["authorization"], !header.isEmpty {
      context[ViewerKey.self] = try await viewer(header, on: exchange.loop)
    }
    return try await next.respond(to: &exchange, in: &context)
  }

  private func viewer(_ header: String, on loop: EventLoop) async throws(HTTPError) -> Viewer {
    func refused(_ reason: String) -> HTTPError { HTTPError(401, code: "token", reason) }
    guard header.utf8.count <= Self.headerBytesMaximum else { throw refused("the access token is too long") }
    let parts = header.split(separator: " ", maxSplits: 1, omittingEmptySubsequences: false)
    guard parts.count == 2, parts[0] == "Bearer" else {
      throw refused("the header Authorization must have the form \"Bearer TOKEN\"")
    }
    let token = String(parts[1])
    let now = time.wall.milliseconds / 1000
    if let cached = cache.withLock({ $0[token] }), cached.until > now { return cached.viewer }

    let date = Timestamp(nanoseconds: now * 1_000_000_000).description.prefix(19).replacing("T", with: " ")
    let found: Viewer?
    do { found = try await find(token, validAt: String(date), on: loop) } catch {
      throw (error as? StoreError)?.asHTTPError ?? .response(to: error)
    }
    guard let viewer = found, viewer.id > 0 else {
      throw refused("the access token is unknown or has expired")
    }
    cache.withLock { $0[token] = Cached(viewer: viewer, until: now + Self.cacheSeconds) }
    return viewer
  }

  private func find(_ token: String, validAt date: String, on loop: EventLoop) async throws -> Viewer? {
    try await store.read(on: loop) { tables -> Viewer? in
      let tokens = try await tables.rows(
        "SELECT access_token, user_id, scope FROM chii_oauth_access_tokens WHERE access_token = \(token) AND expires > \(date)"
      )
      // The database may ignore the case.
      guard let row = tokens.first(where: { $0.text(.access_token) == token }) else { return nil }
      let id = row.number(.user_id)
      let users = try await tables.rows("SELECT regdate FROM chii_members WHERE uid = \(id)")
      return users.first.map { user in
        Viewer(id: id, registeredAt: user.number(.regdate), scopes: Viewer.scopes(row.text(.scope)))
      }
    }
  }
}
