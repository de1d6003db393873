// The release this is built from; CHANGELOG.md says what is in it.

/// The version of the command and of the node.
package enum VarveVersion {
  /// Semantic: major, minor, patch.
  package static let text = "0.1.0"

  /// The version as people see it. A quick build says what it is, so that nobody measures or deploys it unawares.
  package static let withProfile: String = {
    #if QUICK || DEBUG
      "\(text) (quick build; `make varve RELEASE=1` builds the fast one)"
    #else
      text
    #endif
  }()

  /// The compiler's line of releases.
  package static let swift: String = {
    #if swift(>=6.4)
      "6.4 or newer"
    #else
      "6.3"
    #endif
  }()
}
