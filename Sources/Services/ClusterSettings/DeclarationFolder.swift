import Core
import Crypto
import Declarations
package import DeclaredProjections
package import Disk
package import EventFields
package import Features
import Observability
import Projections
import Runtime

/// The files of `projections.folder`, as settings of the cluster. Every node reports their digests, and the leader applies a file
/// that has changed on any node.
package final class DeclarationFolder: Sendable {
  private struct State {
    /// Nil before the first scan.
    var files: [String: Result<ByteBuffer, FileError>]?
    var texts: [String: String] = [:]
    var digests: [String: String] = [:]
    var readErrors: [String: String] = [:]
    var errors: [String: String] = [:]
  }

  /// No principal can have this name.
  private static let actor = "(folder)"
  private static let entriesMaximum = 1000

  package let path: FilePath?
  private let mustExist: Bool
  private let shared: SharedSettings
  private let pool: BlockingPool
  private let checks: BlockingBatcher
  private let logger: Logger
  private let state = LockedValue(State())
  private let scanning = AsyncMutex()
  private let catalogue = LockedValue<DeclarationRegistry?>(nil)

  /// - Parameter path: nil on a node without a folder, which may still lead nodes that have one.
  package init(
    at path: FilePath?, mustExist: Bool, _ shared: SharedSettings, _ scope: FeatureScope
  ) {
    self.path = path
    self.mustExist = mustExist
    self.shared = shared
    pool = scope.loops.pool
    logger = scope.context.logger("projections")
    checks = scope.context.checks
  }

  /// The reasons why files of this node are not in force, by the name of the projection.
  package var errors: [String: String] { state.withLock { $0.errors } }

  /// Applies the changed files of all nodes from now on.
  ///
  /// - Parameter schemas: may block.
  package func lead(
    _ scope: FeatureScope, with catalogue: DeclarationRegistry,
    schemas: @escaping @Sendable () throws -> EventSchemas
  ) {
    self.catalogue.withLock { $0 = catalogue }
    shared.lead(scope) { [self] change in
      var refusals: [String: SharedSettings.Refusal] = [:]
      for (name, text) in change.contents.sorted(by: { $0.key < $1.key }) where change.changed[name] != nil {
        do { try await apply(name, text, to: catalogue, schemas) } catch {
          try Task.checkCancellation()
          // Other errors may pass, as when a file reads the changes of a file that comes later.
          refusals[name] = SharedSettings.Refusal(Self.reason(error), isFinal: error is DeclarationError)
        }
      }
      return refusals
    }
  }

  package func scan() async throws {
    await scanning.lock()
    defer { scanning.unlock() }
    // A leader whose folder cannot be read must still take the reports of the other nodes.
    var failure: (any Error)?
    if let path {
      do { try await checks.perform { [self] in note(try read(path)) } } catch { failure = error }
    }
    let known = state.withLock { $0 }
    // Removing a file drops nothing.
    try await shared.report(known.digests, isPartial: true, contents: known.texts)
    var reasons = known.readErrors.merging(shared.refusals) { own, _ in own }
    for name in shared.differences { reasons[name] = "it differs from what the cluster has" }
    for (name, entry) in catalogue.withLock({ $0 })?.history.entries ?? [:] {
      guard let text = known.texts[name.text], let withdrawal = entry.withdrawal(ofText: text) else {
        continue
      }
      reasons[name.text] = Self.reason(withdrawal)
    }
    var errors: [String: String] = [:]
    for (name, reason) in reasons {
      errors[name] = "\(name).sql was not applied: \(reason)"
      if known.errors[name] != nil || shared.differences.contains(name) { continue }
      logger.error("applying declaration failed", ["file": .string("\(name).sql"), "cause": .string(reason)])
    }
    state.withLock { [errors] in $0.errors = errors }
    if let failure { throw failure }
  }

  private func read(_ path: FilePath) throws -> [String: Result<ByteBuffer, FileError>] {
    let disk = LocalFileSystem()
    var found: [String: Result<ByteBuffer, FileError>] = [:]
    if !mustExist, try !disk.exists(path) { return found }
    for name in try disk.list(path, entriesMaximum: Self.entriesMaximum).map(\.name)
    where name.hasSuffix(".sql") && !name.hasSuffix(TestFile.suffix) && !name.hasPrefix(".") {
      found[String(name.dropLast(4))] = Result { () throws(FileError) in
        try disk.contents(of: path / name, bytesMaximum: Declaration.bytesMaximum)
      }
    }
    return found
  }

  private func note(_ files: [String: Result<ByteBuffer, FileError>]) {
    let before = state.withLock { $0 }
    var next = State(files: files, errors: before.errors)
    // A file counts when it has stayed the same between two scans, since an editor may be writing it.
    for (name, content) in files where before.files == nil || before.files?[name] == content {
      do {
        next.texts[name] = try before.texts[name] ?? Declaration.text(of: content.get(), name: name)
        next.digests[name] = try before.digests[name] ?? SHA256.hash(content.get()).description
      } catch {
        next.readErrors[name] = Self.reason(error)
      }
    }
    state.withLock { [next] in $0 = next }
  }

  private static func reason(_ error: any Error) -> String {
    if error is RevisionWithdrawn {
      return "\(error); apply the file once with `varve projections apply --accept-changes`"
    }
    return (error as? DeclarationError)?.diagnostics.first.map { "line \($0.line): \($0.message)" }
      ?? "\(error)"
  }

  private func apply(
    _ name: String, _ text: String, to catalogue: DeclarationRegistry,
    _ schemas: @escaping @Sendable () throws -> EventSchemas
  ) async throws {
    try await catalogue.refresh()
    // A repetition must not undo what a command has changed or dropped since the file was applied.
    let applied = catalogue.history.entries[try Declaration.checked(name: name)]?.revisions.last {
      $0.actor == Self.actor
    }
    if applied?.text == text { return }
    let declaration = try await pool.perform {
      try Declaration(name: name, text: text, schemas: try schemas())
    }
    let plan = try await catalogue.plan(declaration, DeclarationPlan.Options())
    let revision = try await catalogue.apply(plan, by: Self.actor)
    logger.info("declaration applied", ["projection": .string(name), "revision": .int(revision.number)])
    for warning in plan.warnings {
      logger.warning("declaration has a warning", ["projection": .string(name), "warning": .string(warning)])
    }
  }
}
