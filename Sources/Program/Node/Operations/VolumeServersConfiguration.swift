package import Configuration
package import Core

package struct VolumeServersConfiguration: ConfigurationSection {
  package var urls: [String] = []
  package var token: Secret?

  package init() {}

  package static func declare(_ section: inout SectionDeclaration<Self>) {
    section.list(
      "urls", \.urls, of: .string(bytes: 1...2048), count: 0...100,
      "URLs of the volume servers' metrics ports. If none is set, the node shows the volume map from its own log."
    )
    section.key(
      "token", \.token, .secret(bytes: 16...4096), "The token in the volume servers' -adminTokenFile.")
  }
}
