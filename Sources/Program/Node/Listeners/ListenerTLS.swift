package import AdminGateway
import CommandLine
import Disk
package import Observability
package import Runtime
package import TLS

/// The TLS context of a listener. Certificates are reloaded on SIGHUP and when their files change; metrics and logs warn before they expire.
package final class ListenerTLS: Sendable {
  private static let expiryWarning = Duration.seconds(14 * 86_400)

  package let name: String
  package let context: TLSServerContext

  private let configuration: ListenerTLSConfiguration
  private let preSharedKeys: TLSPreSharedKeyFile?
  private let logger: Logger
  private let time: any TimeSource
  private let metrics: TLSMetrics
  /// The error of the last reload; nil if it succeeded.
  private let failure = LockedValue<TLSError?>(nil)
  /// The versions of the files before the last attempt to load them, and at the last check.
  private let versions: LockedValue<(loaded: [FileStatus?], seen: [FileStatus?])>
  private let isChecking = LockedValue(false)

  /// Loads the certificates and keys.
  ///
  /// - Parameters:
  ///   - name: the listener's section of the configuration.
  ///   - entry: the key of `configuration`, for errors.
  package init(
    _ name: String, _ configuration: ListenerTLSConfiguration, entry: String, applicationProtocols: [String],
    logger: Logger, metrics: MetricRegistry, time: some TimeSource
  ) throws {
    versions = LockedValue((loaded: configuration.fileVersions, seen: []))
    do {
      var keys: TLSPreSharedKeyFile?
      if let path = configuration.preSharedKeysFile { keys = try TLSPreSharedKeyFile(path) }
      let lookup = keys.map { keys in { @Sendable identity in keys.key(of: identity) } }
      context = try TLSServerContext(
        configuration.server(applicationProtocols: applicationProtocols, preSharedKeys: lookup), time: time)
      preSharedKeys = keys
    } catch {
      let key = configuration.key(of: error).map { "\(entry).\($0)" } ?? entry
      throw CommandFailure(.configuration, "\(key): \(error)", hint: "see the keys of \(entry)")
    }
    self.name = name
    self.configuration = configuration
    self.logger = logger
    self.time = time
    self.metrics = TLSMetrics(server: name, registry: metrics)
    reportExpiry()
  }

  /// Reloads all files, or none if one is invalid. Blocks: do not call it on an event loop.
  package func reload() throws {
    let found = configuration.fileVersions
    versions.withLock { $0.loaded = found }
    do {
      if let preSharedKeys {
        try preSharedKeys.reload { () throws(TLSError) in try context.reload() }
      } else {
        try context.reload()
      }
    } catch {
      failure.withLock { $0 = error }
      metrics.reloaded(fails: true)
      throw error
    }
    failure.withLock { $0 = nil }
    metrics.reloaded(fails: false)
    reportExpiry()
  }

  /// Reloads changed files once they are the same at two checks in a row, so that a renewal can replace them one by one. It blocks.
  func reloadIfChanged() throws {
    // A mount that hangs must not cost a further thread at each check.
    if isChecking.withLock({ exchange(&$0, with: true) }) { return }
    defer { isChecking.withLock { $0 = false } }
    let found = configuration.fileVersions
    let isSettled = versions.withLock { exchange(&$0.seen, with: found) == found }
    if isSettled, versions.withLock({ $0.loaded != found }) { try reload() }
  }

  /// For the admin port's start page.
  package var report: [CertificateReport] {
    let failure = failure.withLock { $0?.description }
    return context.certificates.map {
      CertificateReport(listener: name, subject: $0.subject, notAfter: $0.notAfter, failure: failure)
    }
  }

  // MARK: Expiry

  private func reportExpiry() {
    let now = time.wall
    for certificate in context.certificates {
      metrics.expires(at: certificate.notAfter)
      let isExpired = certificate.notAfter <= now
      let remaining = Duration.nanoseconds(
        isExpired ? 0 : certificate.notAfter.nanoseconds - now.nanoseconds)
      let fields: LoggingFields = [
        "listener": .string(name), "subject": .string(certificate.subject),
        "issuer": .string(certificate.issuer),
        "serial": .string(certificate.serial), "expires": .describing(certificate.notAfter),
        "left": .duration(remaining),
        "file": .string(configuration.certificateFile ?? ""),
      ]
      if isExpired {
        logger.error("certificate expired", fields)
      } else if certificate.notBefore > now {
        logger.error("certificate not valid yet", fields)
      } else if remaining < Self.expiryWarning {
        logger.warning("certificate expires soon", fields)
      } else {
        logger.info("certificate in use", fields)
      }
    }
  }
}

private struct TLSMetrics: Sendable {
  private let reloads: MetricFamily<Counter>
  private let lastFailed: Gauge
  private let expiry: MetricFamily<Gauge>
  private let server: String

  init(server: String, registry: MetricRegistry) {
    self.server = server
    reloads = registry.counter(
      "varve_tls_reloads_total", help: "Reloads of certificates and keys, by result.",
      labels: ["server", "result"])
    lastFailed = registry.gauge(
      "varve_tls_reload_failed",
      help: "1 while the last reload of certificates and keys failed and older ones are in use.",
      labels: ["server"]
    ).with([server])
    expiry = registry.gauge(
      "varve_tls_certificate_expiry_timestamp_seconds",
      help: "Expiry of the certificate in use, in seconds since 1970.", labels: ["server"])
    for result in ["done", "failed"] { _ = reloads.with([server, result]) }
  }

  func reloaded(fails: Bool) {
    reloads.with([server, fails ? "failed" : "done"]).increment()
    lastFailed.set(fails ? 1 : 0)
  }

  func expires(at end: Timestamp) { expiry.with([server]).set(end.nanoseconds / 1_000_000_000) }
}

extension ListenerTLSConfiguration {
  /// Nil stands for a file that cannot be found, which the reload then reports.
  fileprivate var fileVersions: [FileStatus?] {
    [certificateFile, keyFile, clientCAFile, preSharedKeysFile].compactMap(\.self).map {
      try? LocalFileSystem().status(of: FilePath($0))
    }
  }

  /// The configuration key of the file that caused the error; nil for none.
  fileprivate func key(of error: TLSError) -> String? {
    switch error {
    case .unreadable(let path, _), .tooLong(let path, _), .malformed(let path, _), .encryptedKey(let path),
      .unusable(let path, _), .keyMismatch(_, let path):
      key(of: path)
    case .noIdentity, .invalidPreSharedKey, .openSSL: nil
    }
  }
}
