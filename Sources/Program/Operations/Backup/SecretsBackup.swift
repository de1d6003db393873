import Access
import AccessService
import Core
import Disk
import EventLog
import Features
import Membership
import Node
import Projections
import Runtime
import Sync
import SyncGateway

/// The key files of a node on their way to a backup.
struct SecretsBackup {
  /// The contents by their paths in the data directory.
  let files: [String: ByteBuffer]
  private let configuration: NodeConfiguration
  private let features: Features

  init(of configuration: NodeConfiguration, _ features: Features) async throws {
    self.configuration = configuration
    self.features = features
    let directory = ClusterDirectory(in: configuration.dataPath)
    let found = try await features.context.loops.pool.perform { try JoinFiles(directory).sharedFiles() }
    files = Dictionary(found) { first, _ in first }
  }

  /// Returns a sentence for each key that does not fit the log. Such a key must not displace the right one in the backup.
  func problems(for log: EventLog, _ spaces: DomainService<SyncDomain>?) async throws -> [String] {
    var problems: [String] = []
    if log.hasTopic(try AccessDomain().topic),
      let name = try await features.running(AccessFeature.self).firstLocked(
        byKeyFile: files[Principals.keyFileName])
    {
      problems.append(
        "\(Principals.keyFileName) is missing or damaged, or is not the key of the principal \(name): \(Principals.keyAdvice)"
      )
    }
    if !hasTrialAccounts {
      problems.append(
        "\(SyncFeature.trialAccountsFileName) is missing or damaged: restore it from an earlier backup")
    }
    if let spaces, let problem = await sealProblem(of: spaces) {
      problems.append("\(KEKFile.name) is missing or damaged: \(problem)")
    }
    return problems
  }

  /// False if the file of the trial accounts is damaged, or is missing although the running sync server has created it.
  private var hasTrialAccounts: Bool {
    guard let document = files[SyncFeature.trialAccountsFileName] else {
      return !configuration.sync.hasTrialAccounts || !features.isServing
        || features.started(SyncFeature.self) == nil
    }
    // The cause would not change the remedy.
    return (try? TrialAccounts(parsing: document.readable, configuration.sync.trialAccounts)) != nil
  }

  /// The reason why the file in the data directory does not open the sync server's signing key.
  private func sealProblem(of spaces: DomainService<SyncDomain>) async -> String? {
    let federation = configuration.sync.federation
    guard federation.keyEncryptionKeyFile == nil else { return nil }
    let file = KEKFile(federation, data: configuration.dataPath)
    let signer = FederationSigner(of: spaces, time: features.context.time) {
      [pool = features.context.loops.pool] in
      try await pool.perform { try file.load() }
    }
    do { _ = try await signer.primary() } catch { return "\(error)" }
    return nil
  }
}
