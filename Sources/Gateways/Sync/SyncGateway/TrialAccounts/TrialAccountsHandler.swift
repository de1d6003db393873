import Core
import Crypto
public import Disk
import HTTP
import HTTPServer
public import Identity
import Runtime

/// Serves trial accounts over HTTP, and stores each change before it responds.
public final class TrialAccountsHandler: Sendable {
  private let path: FilePath
  private let files: AsyncFileSystem
  private let accounts: LockedValue<TrialAccounts>
  /// Held during a request, so that changes are stored in their order.
  private let mutex = AsyncMutex()

  private init(_ accounts: TrialAccounts, in path: FilePath, _ files: AsyncFileSystem) {
    self.accounts = LockedValue(accounts)
    self.path = path
    self.files = files
  }

  /// Reads the accounts from a file, or creates it.
  public static func open(
    _ path: FilePath, files: AsyncFileSystem, _ options: TrialAccounts.Options
  ) async throws -> TrialAccountsHandler {
    let document: ByteBuffer
    do {
      document = try await files.contents(of: path, bytesMaximum: TrialAccounts.documentBytesMaximum)
    } catch  where error.isNotFound {
      let accounts = try TrialAccounts(options)
      let handler = TrialAccountsHandler(accounts, in: path, files)
      try await handler.store(accounts)
      return handler
    }
    return TrialAccountsHandler(try TrialAccounts(parsing: document.readable, options), in: path, files)
  }

  private func store(_ accounts: TrialAccounts) async throws(FileError) {
    try await files.replace(atomically: path, with: accounts.document)
  }

  /// The keys that verify access tokens.
  public func issuerKeys() throws -> IssuerKeys {
    try accounts.withLock { $0 }.issuerKeys()
  }

  func respond(to exchange: inout Exchange) async throws(HTTPError) {
    let body = try await exchange.collect(limit: TrialAccounts.bodyBytesMaximum)
    let response = try await response(to: exchange.request, body, now: exchange.loop.time.wall.seconds)
    try await exchange.respond(response)
  }

  /// - Parameter now: seconds since 1970.
  func response(
    to request: HTTPRequestHead, _ body: ByteBuffer, now: Int64
  ) async throws(HTTPError) -> HTTPResponse {
    await mutex.lock()
    defer { mutex.unlock() }
    let old = accounts.withLock { $0 }
    var new = old
    let result = Result { () throws(HTTPError) in try new.respond(to: request, body: body, now: now) }
    if new.users != old.users {
      do {
        try await store(new)
      } catch {
        throw .internalFailure(error)
      }
    }
    accounts.withLock { $0 = new }
    return try result.get()
  }
}
