import HTTP

extension String {
  /// The text as one word of a POSIX shell, for a command that is shown to be copied.
  package var quotedForShell: String {
    let isPlain = utf8.allSatisfy { HTTPByte.isUnreserved($0) || "/+:@%,=".utf8.contains($0) }
    if isPlain && !isEmpty && !hasPrefix("~") { return self }
    let parts = unicodeScalars.map { scalar -> String in
      switch scalar.properties.generalCategory {
      // These would not survive being shown and pasted. A line break does, and `$(…)` would drop it.
      case .control where scalar != "\n", .format, .lineSeparator, .paragraphSeparator:
        let octal = String(scalar).utf8.map { "\\" + String($0, radix: 8) }.joined()
        return "'\"$(printf '\(octal)')\"'"
      default: return scalar == "'" ? #"'\''"# : String(scalar)
      }
    }
    return "'\(parts.joined())'"
  }
}
