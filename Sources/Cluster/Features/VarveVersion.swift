/// The version of the command and of the node. CHANGELOG.md describes the release.
package enum VarveVersion {
  /// The semantic version: major, minor and patch.
  package static let text = "0.2.0"

  /// The version as people see it. A quick build is labeled as such, so that nobody measures or deploys it
  /// unawares.
  package static let withProfile: String = {
    #if QUICK || DEBUG
      "\(text) (quick build; `make varve RELEASE=1` builds the fast one)"
    #else
      text
    #endif
  }()

  /// The release series of the Swift compiler that built the program.
  package static let swift: String = {
    #if swift(>=6.4)
      "6.4 or newer"
    #else
      "6.3"
    #endif
  }()
}
