import CommandLine
package import Configuration
import Core
package import Disk
import Node
import Runtime
package import TLS
package import VolumeGateway

/// The settings of a SeaweedFS file such as `security.toml`. Environment variables `WEED_…` override them.
package struct SeaweedSettings: Sendable {
  private let document: TOMLDocument
  private let environment: [String: String]

  package init(_ document: TOMLDocument, environment: [String: String]) {
    self.document = document
    self.environment = environment
  }

  /// Reads the file from the first directory that has it, like SeaweedFS. Without a file there are no settings.
  ///
  /// - Parameter path: the file's path, if it was given.
  package init(
    name: String, path: String?, directory: String?, environment: [String: String], files: any FileSystem
  ) throws {
    self.init(
      try Self.find(name, path, directory, environment, files) ?? TOMLDocument(), environment: environment)
  }

  private static func find(
    _ name: String, _ path: String?, _ directory: String?, _ environment: [String: String],
    _ files: any FileSystem
  ) throws -> TOMLDocument? {
    if let path { return try TOMLDocument(reading: FilePath(path), files) }
    var directories = [directory, "."].compactMap { $0 }
    if let home = environment["HOME"] { directories.append("\(home)/.seaweedfs") }
    directories += ["/usr/local/etc/seaweedfs", "/etc/seaweedfs"]
    for directory in directories {
      let path = FilePath(directory) / name
      do {
        guard try files.exists(path) else { continue }
      } catch {
        throw CommandFailure(.configuration, "\(error)")
      }
      return try TOMLDocument(reading: path, files)
    }
    return nil
  }

  // MARK: Values

  /// nil when the setting is missing or empty.
  package func text(_ name: String) -> String? {
    let variable = "WEED_" + name.uppercased().map { $0 == "." ? "_" : String($0) }.joined()
    if let text = environment[variable] { return text.isEmpty ? nil : text }
    return document[name]?.text
  }

  package func parseBool(_ name: String) throws -> Bool {
    switch text(name)?.lowercased() {
    case nil, "false", "0", "f": return false
    case "true", "1", "t": return true
    case let text?: throw VolumeArguments.invalid(name, text, accepted: "true or false")
    }
  }

  package func seconds(_ name: String, defaultValue: Int) throws -> Duration {
    guard let text = text(name) else { return .seconds(defaultValue) }
    let seconds: Int = try VolumeArguments.number(text, name, 0...1_000_000_000)
    return .seconds(seconds == 0 ? defaultValue : seconds)
  }
}

extension SeaweedSettings {
  /// - Parameters:
  ///   - whiteList: the value of the flag, merged with the setting.
  ///   - onInvalidEntry: called for entries of the lists that are not addresses.
  package func access(whiteList: String, onInvalidEntry: (String) -> Void) throws
    -> VolumeServerAccess
  {
    var access = VolumeServerAccess()
    for list in [whiteList, text("guard.white_list") ?? ""] {
      access.whiteList.add(list).forEach(onInvalidEntry)
    }
    access.writeKey = try key("jwt.signing", lifetime: 10)
    access.readKey = try key("jwt.signing.read", lifetime: 60)
    access.showsInterface = try parseBool("access.ui")
    return access
  }

  private func key(_ name: String, lifetime: Int) throws -> JWTSigningKey? {
    guard let secret = text("\(name).key") else { return nil }
    return JWTSigningKey(
      secret: Array(secret.utf8),
      lifetime: try seconds("\(name).expires_after_seconds", defaultValue: lifetime))
  }

  // MARK: Certificates

  /// TLS of the gRPC port; nil: disabled.
  package func grpcServer() throws -> TLSServerContext? {
    guard let certificate = text("grpc.volume.cert"), let key = text("grpc.volume.key") else {
      try requireNeither("grpc.volume.cert", "grpc.volume.key")
      return nil
    }
    guard let authority = text("grpc.ca") else {
      throw CommandFailure(
        .configuration, "grpc.volume.cert is set, but grpc.ca is not",
        hint: "set grpc.ca to the CA of the cluster's certificates")
    }
    var configuration = TLSServerConfiguration(
      identities: [TLSIdentity(certificateFile: certificate, keyFile: key)])
    configuration.applicationProtocols = ["h2"]
    configuration.clientCertificates = .required(authoritiesFile: authority)
    if let minimum = try minimumVersion() { configuration.minimumVersion = minimum }
    let names = Set(
      (text("grpc.volume.allowed_commonnames") ?? "").split(separator: ",").map { Array($0.utf8) })
    let domain = text("grpc.allowed_wildcard_domain")
    if !names.isEmpty || domain != nil {
      configuration.admitsClient = { certificate in
        // As bytes, because different names can be equal strings.
        guard let name = certificate.commonName.map({ Array($0.utf8) }) else { return false }
        return names.contains(name)
          || domain.map { name.suffix($0.utf8.count).elementsEqual($0.utf8) } == true
      }
    }
    return try context("grpc.volume.cert") { try TLSServerContext(configuration) }
  }

  /// TLS for gRPC calls to other servers; nil: disabled.
  package func grpcClient() throws -> TLSClientContext? {
    let hasOwn = text("grpc.volume.client_cert") != nil || text("grpc.volume.client_key") != nil
    let names = hasOwn ? ["client_cert", "client_key"] : ["cert", "key"]
    guard let authority = text("grpc.ca"), let certificate = text("grpc.volume.\(names[0])"),
      let key = text("grpc.volume.\(names[1])")
    else {
      try requireNeither("grpc.volume.\(names[0])", "grpc.volume.\(names[1])")
      return nil
    }
    var configuration = TLSClientConfiguration(trust: .authorities(file: authority))
    configuration.identity = TLSIdentity(certificateFile: certificate, keyFile: key)
    // A cluster has its own CA, and its servers often share one certificate.
    configuration.checksHostName = false
    if let minimum = try minimumVersion() { configuration.minimumVersion = minimum }
    return try context("grpc.volume.\(names[0])") {
      try TLSClientContext(configuration)
    }
  }

  /// TLS of the HTTP port; nil: disabled.
  package func httpServer() throws -> TLSServerContext? {
    guard let certificate = text("https.volume.cert"), let key = text("https.volume.key") else {
      try requireNeither("https.volume.cert", "https.volume.key")
      return nil
    }
    var configuration = TLSServerConfiguration(
      identities: [TLSIdentity(certificateFile: certificate, keyFile: key)])
    configuration.applicationProtocols = ["h2", "http/1.1"]
    if let authority = text("https.volume.ca") {
      configuration.clientCertificates = .required(authoritiesFile: authority)
    }
    if let minimum = try minimumVersion() { configuration.minimumVersion = minimum }
    return try context("https.volume.cert") { try TLSServerContext(configuration) }
  }

  /// TLS for HTTP requests to other servers; nil: disabled.
  package func httpClient() throws -> TLSClientContext? {
    guard try parseBool("https.client.enabled") else { return nil }
    var configuration = TLSClientConfiguration()
    if let authority = text("https.client.ca") { configuration.trust = .authorities(file: authority) }
    if let certificate = text("https.client.cert"), let key = text("https.client.key") {
      configuration.identity = TLSIdentity(certificateFile: certificate, keyFile: key)
    } else {
      try requireNeither("https.client.cert", "https.client.key")
    }
    if try parseBool("https.client.insecure_skip_verify") {
      configuration.trust = .dangerouslyAcceptAnyCertificate
    }
    if let minimum = try minimumVersion() { configuration.minimumVersion = minimum }
    return try context("https.client") { try TLSClientContext(configuration) }
  }

  private func minimumVersion() throws -> TLSVersion? {
    switch text("tls.min_version") {
    // TLS 1.0 and 1.1 are not supported: 1.2 is the minimum.
    case nil, "TLS 1.0", "TLS 1.1", "TLS 1.2": nil
    case "TLS 1.3": .v1_3
    case let text?: throw VolumeArguments.invalid("tls.min_version", text, accepted: "TLS 1.2 or TLS 1.3")
    }
  }

  /// Throws if only one of the settings is present: TLS would be disabled silently.
  private func requireNeither(_ first: String, _ second: String) throws {
    guard let name = [first, second].first(where: { text($0) != nil }) else { return }
    throw CommandFailure(
      .configuration, "\(name) is set, but its counterpart is not",
      hint: "set \(first), \(second) and grpc.ca")
  }

  private func context<Context>(
    _ name: String, _ make: () throws -> Context
  ) throws -> Context {
    do {
      return try make()
    } catch {
      throw CommandFailure(.configuration, "\(name): \(error)")
    }
  }
}
