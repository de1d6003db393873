import CommandLine
package import Configuration
package import Core
package import HTTPClient

package struct AlertsConfiguration: ConfigurationSection {
  package enum Severity: String, Codable, CaseIterable, Sendable {
    case error, warning
  }

  /// A secret, because the URLs of chat services contain their credentials.
  package var webhook: Secret?
  package var token: Secret?
  package var severity = Severity.warning
  package var delay = Duration.seconds(60)

  package init() {}

  package static func declare(_ section: inout SectionDeclaration<Self>) {
    section.key(
      "webhook", \.webhook, .secret(bytes: 1...2048),
      "URL to which alerts are posted as JSON. Without it, none are sent.")
    section.key("token", \.token, .secret(bytes: 1...4096), "Bearer token for the webhook.")
    section.key("severity", \.severity, .choice, "Lowest severity that is sent.")
    section.key(
      "delay", \.delay, .duration(.seconds(1) ... .seconds(86_400)),
      "Time for which a condition must last before its alert fires, and must be absent before the alert is resolved."
    )
  }
}

extension AlertsConfiguration {
  package static func url(_ address: Secret) throws -> HTTPClientURL {
    // The parser's error would repeat the secret.
    guard let url = try? HTTPClientURL(address.reveal()) else {
      throw CommandFailure(
        .configuration, "alerts.webhook is not a valid URL",
        hint: "an example is https://chat.example/hooks/1234")
    }
    return url
  }
}
