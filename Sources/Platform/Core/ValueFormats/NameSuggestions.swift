/// Suggests the accepted name that is closest to a misspelled one.
///
/// The measure is the restricted Damerau–Levenshtein distance: one insertion, deletion, substitution or swap
/// of neighbours costs one. The threshold grows with the length, so that short names do not suggest each
/// other at random.
public enum NameSuggestions {
  /// Longer texts are not compared, because the time is quadratic.
  public static let lengthMaximum = 128

  /// The candidate nearest to `text`, if it is close enough to be a misspelling; ties go to the first.
  public static func nearest(to text: String, among candidates: some Sequence<String>) -> String? {
    let scalars = Array(text.lowercased().unicodeScalars)
    guard !scalars.isEmpty, scalars.count <= lengthMaximum else { return nil }
    var best: (name: String, distance: Int)?
    for candidate in candidates where candidate != text {
      let other = Array(candidate.lowercased().unicodeScalars)
      guard other.count <= lengthMaximum else { continue }
      let allowed = Swift.min(3, Swift.max(scalars.count, other.count) / 3)
      guard abs(scalars.count - other.count) <= allowed else { continue }
      let found = distance(scalars, other)
      if found <= allowed, found < best?.distance ?? .max { best = (candidate, found) }
    }
    return best?.name
  }

  /// The restricted Damerau–Levenshtein distance between two texts, scalar by scalar.
  public static func distance(_ first: String, _ second: String) -> Int {
    distance(Array(first.unicodeScalars), Array(second.unicodeScalars))
  }

  private static func distance(_ first: [Unicode.Scalar], _ second: [Unicode.Scalar]) -> Int {
    if first.isEmpty || second.isEmpty { return first.count + second.count }
    var twoBack = [Int](repeating: 0, count: second.count + 1)
    var oneBack = Array(0...second.count)
    var row = twoBack
    for i in 1...first.count {
      row[0] = i
      for j in 1...second.count {
        let substitution = oneBack[j - 1] + (first[i - 1] == second[j - 1] ? 0 : 1)
        row[j] = Swift.min(substitution, oneBack[j] + 1, row[j - 1] + 1)
        if i > 1, j > 1, first[i - 1] == second[j - 2], first[i - 2] == second[j - 1] {
          row[j] = Swift.min(row[j], twoBack[j - 2] + 1)
        }
      }
      swap(&twoBack, &oneBack)
      swap(&oneBack, &row)
    }
    return oneBack[second.count]
  }
}
