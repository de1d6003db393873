import HTTP
package import Runtime

extension Timestamp {
  /// Parses the seconds since 1970, with an optional sign and fraction. Digits beyond nanoseconds are ignored.
  package init?(parsingSeconds text: String) {
    let parts = text.split(separator: ".", maxSplits: 1, omittingEmptySubsequences: false)
    let fraction = parts.count == 2 ? parts[1] : "0"
    guard let seconds = Int64(parts[0]), seconds.magnitude < Int64.max / 1_000_000_000, !fraction.isEmpty,
      fraction.utf8.allSatisfy(HTTPByte.isDigit), let nanoseconds = Int64((fraction + "00000000").prefix(9))
    else { return nil }
    self.init(nanoseconds: seconds * 1_000_000_000 + (text.hasPrefix("-") ? -nanoseconds : nanoseconds))
  }
}
