import CommandLine
package import Configuration
package import EventLog
import HTTP

/// The permission that a link or a proxy's user gets, on all topics.
package enum ConsoleRight: String, CaseIterable, Codable, Sendable {
  case observe, read, append, manage, node

  package var permission: LogAccess.Permission { LogAccess.Permission(rawValue: rawValue) ?? .none }
}

package struct ConsoleConfiguration: ConfigurationSection {
  package static let sessionsTopic = "varve.sessions"

  package enum Audit: String, CaseIterable, Sendable {
    case changes, all
  }

  package var isEnabled = true
  package var audit = Audit.changes
  package var hosts: [String] = []
  package var openIDClient: Secret?
  package var identityField: String?
  package var rights: [String: ConsoleRight] = [:]

  package init() {}

  package static func declare(_ section: inout SectionDeclaration<Self>) {
    section.key(
      "enabled", \.isEnabled, .bool,
      "Serve the console. If this is off, the start page only shows the node's health.")
    section.list(
      "hosts", \.hosts, of: .string(bytes: 1...253), count: 0...100,
      "Host names under which browsers reach the console, without ports. IP addresses, localhost and the names in the port's certificate need no entry."
    )
    section.key(
      "openid_client", \.openIDClient, .secret(bytes: 1...4096),
      "Client with which the console signs users in at the first of access.issuers: its ID, followed by a colon and its secret if it has a secret."
    )
    section.key(
      "identity_field", \.identityField, .string(bytes: 1...100),
      "Header in which a proxy names the user that it has signed in, such as X-Forwarded-User. It is accepted only from admin.proxies.trusted."
    )
    section.map(
      "rights", \.rights, of: .choice, count: 0...1000,
      "Rights of the users in identity_field, as in `{anna: manage, '*': read}`; `*` stands for all others.")
    section.key(
      "audit", \.audit, .choice,
      "Operations that the audit records. all: also reads of records, rows and files through the console and the admin API."
    )
  }

  package func check(proxies: ProxyConfiguration, access: AccessConfiguration) throws {
    if openIDClient != nil && access.issuers.isEmpty {
      throw CommandFailure(.configuration, "console.openid_client needs a provider in access.issuers")
    }
    guard let identityField else { return }
    guard HTTPFieldName(identityField) != nil else {
      throw CommandFailure(.configuration, "console.identity_field is not the name of a header")
    }
    if proxies.trusted.isEmpty || rights.isEmpty {
      throw CommandFailure(
        .configuration, "console.identity_field needs admin.proxies.trusted and console.rights",
        hint: "name the proxy's address in the first, and the users with their rights in the second")
    }
  }

  /// Compares bytes, as the issuers of names do.
  package func right(ofUser name: String) -> ConsoleRight? {
    rights.first { $0.key.utf8.elementsEqual(name.utf8) }?.value ?? rights["*"]
  }
}
