import Glibc

/// A search index in memory, for installations without a search engine. It finds parts of names, in any script, and words with small
/// typing errors.
///
/// Documents have numbers in the order in which they were added, so the lists of numbers stay sorted by appending. A removed
/// document remains in these lists until enough have accumulated for a compaction.
public struct DocumentIndex: Sendable {
  /// The number of results that can be paged through, as in Meilisearch.
  public static let resultsMaximum = 1000
  private static let wordsMaximum = 10

  public struct Query: Sendable {
    public enum Comparison: String, Sendable {
      case less = "<"
      case lessOrEqual = "<="
      case equal = "="
      case greaterOrEqual = ">="
      case greater = ">"
    }

    public enum Condition: Hashable, Sendable {
      case number(attribute: String, Comparison, Double)
      /// One of the document's values is this text, whatever their case.
      case text(attribute: String, String)
    }

    public var keyword: String
    /// All lists must match, by one of their conditions each.
    public var conditions: [[Condition]] = []
    public var sort: (attribute: String, isDescending: Bool)?
    public var limit = 10
    public var offset = 0

    public init(_ keyword: String) { self.keyword = keyword }
  }

  private var ids: [Int64] = []
  private var isRemoved: [Bool] = []
  private var fingerprints: [Int] = []
  /// The numbers of the documents that are not removed, by their ids.
  private var current: [Int64: UInt32] = [:]
  /// The names of all documents, as `IndexedDocument` has them.
  private var names: [UInt8] = []
  /// The offset of each document's names, and the end of the last.
  private var starts = [0]
  /// Documents by two characters that follow each other in a name.
  private var pairs: [UInt64: [UInt32]] = [:]
  /// Documents by whole words in Latin letters, for those with typing errors.
  private var words: [String: [UInt32]] = [:]
  private var numbers: [String: [Double]] = [:]
  private var texts: [String: [String: [UInt32]]] = [:]

  public init(_ index: SearchIndex) {
    for attribute in index.filterableAttributes + index.sortableAttributes { numbers[attribute] = [] }
  }

  public var count: Int { current.count }

  public var documentIDs: Set<Int64> { Set(current.keys) }

  /// The removed documents that still take memory.
  var removedCount: Int { ids.count - current.count }

  // MARK: Changing

  /// Adds a document, or replaces the one with its id.
  public mutating func put(_ document: IndexedDocument) {
    let fingerprint = document.fingerprint
    if current[document.id].map({ fingerprints[Int($0)] }) != fingerprint {
      remove(document.id)
      append(document, fingerprint)
    }
    guard let number = current[document.id] else { preconditionFailure("the document was added") }
    for attribute in Array(numbers.keys) {
      numbers[attribute]?[Int(number)] = document.numbers[attribute] ?? .nan
    }
  }

  private mutating func append(_ document: IndexedDocument, _ fingerprint: Int) {
    let number = UInt32(ids.count)
    current[document.id] = number
    ids.append(document.id)
    isRemoved.append(false)
    fingerprints.append(fingerprint)
    names += document.names
    starts.append(names.count)
    for pair in document.pairs { pairs[pair, default: []].append(number) }
    for word in document.words { words[word, default: []].append(number) }
    numbers.updateValues { $0.append(.nan) }
    for (attribute, values) in document.texts {
      for text in values { texts[attribute, default: [:]][text, default: []].append(number) }
    }
  }

  /// Removes a document; a missing one is no error.
  public mutating func remove(_ id: Int64) {
    guard let number = current.removeValue(forKey: id) else { return }
    isRemoved[Int(number)] = true
    if removedCount > current.count / 4 { compact() }
  }

  /// Drops the removed documents and renumbers the others. It works in place, because a copy would double the memory.
  private mutating func compact() {
    var renumbered = [UInt32?](repeating: nil, count: ids.count)
    var kept = [Int]()
    var keptStarts = [0]
    var end = 0
    for old in ids.indices where !isRemoved[old] {
      renumbered[old] = UInt32(kept.count)
      current[ids[old]] = UInt32(kept.count)
      kept.append(old)
      for offset in starts[old]..<starts[old + 1] {
        names[end] = names[offset]
        end += 1
      }
      keptStarts.append(end)
    }
    names.removeLast(names.count - end)
    ids = kept.map { ids[$0] }
    fingerprints = kept.map { fingerprints[$0] }
    starts = keptStarts
    isRemoved = [Bool](repeating: false, count: kept.count)
    numbers.updateValues { values in values = kept.map { [values] in values[$0] } }
    pairs.renumber(renumbered)
    words.renumber(renumbered)
    texts.updateValues { $0.renumber(renumbered) }
  }

  // MARK: Searching

  /// The ids of a page of documents, the best first, and the number of all, which is limited.
  public func search(_ query: Query) -> (ids: [Int64], total: Int) {
    let keyword = IndexedDocument.normalized(query.keyword)
    let words = keyword.split(separator: " ").prefix(Self.wordsMaximum).map(String.init)
    let accepted = accepted(by: query.conditions)
    let values = query.sort.flatMap { numbers[$0.attribute] }
    let sign: Double = query.sort?.isDescending == true ? -1 : 1
    let pattern = Array(keyword.utf8)
    let offset = min(query.offset, Self.resultsMaximum)
    var results = Results(limit: offset + min(query.limit, Self.resultsMaximum - offset))
    names.withUnsafeBufferPointer { names in
      func add(_ document: Int, typos: Int) {
        if isRemoved[document] || accepted?[document] == false { return }
        let value = values.map { $0[document] } ?? 0
        results.add(
          Result(
            rank: pattern.isEmpty ? 0 : rank(document, pattern, typos: typos, in: names),
            // Documents without a value come last.
            value: value.isNaN ? .infinity : value * sign, id: ids[document]))
      }
      if words.isEmpty { for document in ids.indices { add(document, typos: 0) } }
      let matches = words.map { documents(with: $0, in: names) }
      // Without a result for all words, the last ones are left out.
      for count in stride(from: words.count, to: 0, by: -1) where results.total == 0 {
        let typos = matches[..<count].reduce(0) { $0 + $1.typos }
        for document in Self.intersection(matches[..<count].map(\.documents)) {
          add(Int(document), typos: typos)
        }
      }
    }
    return (results.first.dropFirst(offset).map(\.id), min(results.total, Self.resultsMaximum))
  }

  private struct Result: Comparable {
    let rank: UInt32
    let value: Double
    let id: Int64

    static func < (left: Result, right: Result) -> Bool {
      if left.rank != right.rank { return left.rank < right.rank }
      return left.value != right.value ? left.value < right.value : left.id < right.id
    }
  }

  /// The best results in order, and the number of all.
  private struct Results {
    let limit: Int
    private(set) var first: [Result] = []
    private(set) var total = 0

    init(limit: Int) { self.limit = limit }

    mutating func add(_ result: Result) {
      total += 1
      if first.count == limit {
        guard let last = first.last, result < last else { return }
        first.removeLast()
      }
      var low = 0
      var high = first.count
      while low < high {
        let middle = (low + high) / 2
        if first[middle] < result { low = middle + 1 } else { high = middle }
      }
      first.insert(result, at: low)
    }
  }

  /// The place among the results: equal names, then those that begin with the keyword, then others; few typing errors; first names.
  private func rank(
    _ document: Int, _ pattern: [UInt8], typos: Int, in names: UnsafeBufferPointer<UInt8>
  ) -> UInt32 {
    let start = starts[document]
    let end = starts[document + 1]
    var best: UInt32 = 3 << 24
    var next = start
    while let found = UnsafeBufferPointer(rebasing: names[next..<end]).firstOffset(of: pattern) {
      let offset = next + found
      var name = offset
      while name > start && names[name - 1] != IndexedDocument.end { name -= 1 }
      let isWhole = names[offset + pattern.count] == IndexedDocument.end
      let exactness: UInt32 = offset != name ? 2 : isWhole ? 0 : 1
      best = min(best, exactness << 24 | (name == start ? 0 : 1) << 8 | UInt32(min(offset - name, 255)))
      next = offset + pattern.count
    }
    return best | UInt32(typos) << 16
  }

  // MARK: Documents with a word, in order

  private func documents(
    with word: String, in names: UnsafeBufferPointer<UInt8>
  ) -> (documents: [UInt32], typos: Int) {
    let scalars = Array(word.unicodeScalars)
    let pattern = Array(word.utf8)
    func hasWord(_ document: UInt32) -> Bool {
      let range = starts[Int(document)]..<starts[Int(document) + 1]
      return UnsafeBufferPointer(rebasing: names[range]).firstOffset(of: pattern) != nil
    }
    let found: [UInt32]
    if scalars.count == 1 {
      found = (0..<UInt32(ids.count)).filter(hasWord)
    } else {
      let lists = Set(zip(scalars, scalars.dropFirst()).map(IndexedDocument.pair)).map {
        pairs[$0] ?? []
      }
      found = scalars.count == 2 ? lists[0] : Self.intersection(lists).filter(hasWord)
    }
    func exists(_ document: UInt32) -> Bool { !isRemoved[Int(document)] }
    if found.contains(where: exists) || scalars.count < 5 { return (found, 0) }
    // As Meilisearch: one error from five letters on, two from nine on.
    for typos in 1...(scalars.count < 9 ? 1 : 2) {
      var similar: Set<UInt32> = []
      for (known, documents) in words where EditDistance.isAtMost(typos, pattern, known) {
        similar.formUnion(documents)
      }
      if similar.contains(where: exists) { return (similar.sorted(), typos) }
    }
    return ([], 0)
  }

  /// The documents that all lists have.
  private static func intersection(_ lists: [[UInt32]]) -> [UInt32] {
    let sorted = lists.sorted { $0.count < $1.count }
    guard var common = sorted.first else { return [] }
    for list in sorted.dropFirst() where !common.isEmpty {
      var kept = [UInt32]()
      var index = 0
      for document in common {
        // Long lists are skipped through in steps that double.
        var step = 1
        while index + step < list.count && list[index + step] < document {
          index += step
          step *= 2
        }
        while index < list.count && list[index] < document { index += 1 }
        if index < list.count && list[index] == document { kept.append(document) }
      }
      common = kept
    }
    return common
  }

  // MARK: Conditions

  /// True for each document that matches all lists; nil without conditions.
  private func accepted(by conditions: [[Query.Condition]]) -> [Bool]? {
    guard let first = conditions.first else { return nil }
    var accepted = documents(matching: first)
    for alternatives in conditions.dropFirst() {
      let others = documents(matching: alternatives)
      for index in accepted.indices where !others[index] { accepted[index] = false }
    }
    return accepted
  }

  private func documents(matching alternatives: [Query.Condition]) -> [Bool] {
    var isMatching = [Bool](repeating: false, count: ids.count)
    for condition in alternatives {
      switch condition {
      case .text(let attribute, let text):
        for document in texts[attribute]?[IndexedDocument.normalized(text)] ?? [] {
          isMatching[Int(document)] = true
        }
      case .number(let attribute, let comparison, let limit):
        let values = numbers[attribute] ?? []
        // A missing value is not a number, so that no comparison holds.
        func select(_ holds: (Double) -> Bool) {
          for index in values.indices where holds(values[index]) { isMatching[index] = true }
        }
        switch comparison {
        case .less: select { $0 < limit }
        case .lessOrEqual: select { $0 <= limit }
        case .equal: select { $0 == limit }
        case .greaterOrEqual: select { $0 >= limit }
        case .greater: select { $0 > limit }
        }
      }
    }
    return isMatching
  }
}

extension Dictionary {
  fileprivate mutating func updateValues(_ update: (inout Value) -> Void) {
    // The collection `indices` would keep a reference to the storage, so that the first update would copy it.
    var index = startIndex
    while index != endIndex {
      update(&values[index])
      formIndex(after: &index)
    }
  }

  /// Replaces the numbers of documents, and drops those that have no new one.
  fileprivate mutating func renumber(_ numbers: [UInt32?]) where Value == [UInt32] {
    updateValues { $0 = $0.compactMap { numbers[Int($0)] } }
    for key in filter(\.value.isEmpty).keys { self[key] = nil }
  }
}

extension UnsafeBufferPointer<UInt8> {
  /// The offset of the first occurrence of some bytes.
  fileprivate func firstOffset(of pattern: [UInt8]) -> Int? {
    guard let first = pattern.first, let base = baseAddress, count >= pattern.count else { return nil }
    var offset = 0
    while offset <= count - pattern.count,
      let hit = memchr(base + offset, Int32(first), count - pattern.count - offset + 1)
    {
      offset = UnsafeRawPointer(hit) - UnsafeRawPointer(base)
      if memcmp(base + offset, pattern, pattern.count) == 0 { return offset }
      offset += 1
    }
    return nil
  }
}

enum EditDistance {
  /// True if one word becomes the other by at most `limit` inserted, removed or replaced letters.
  ///
  /// A search calls this once per known word, so it does not allocate. Each allowed edit triples the time in the worst case, so
  /// `limit` must be small.
  static func isAtMost(_ limit: Int, _ left: [UInt8], _ right: String) -> Bool {
    var right = right
    return left.withUnsafeBufferPointer { left in right.withUTF8 { isAtMost(limit, left[...], $0[...]) } }
  }

  private typealias Letters = Slice<UnsafeBufferPointer<UInt8>>

  private static func isAtMost(_ limit: Int, _ left: Letters, _ right: Letters) -> Bool {
    if abs(left.count - right.count) > limit { return false }
    var left = left
    var right = right
    while !left.isEmpty && left.first == right.first {
      left = left.dropFirst()
      right = right.dropFirst()
    }
    if left.isEmpty || right.isEmpty { return true }
    return limit > 0
      && (isAtMost(limit - 1, left.dropFirst(), right.dropFirst())
        || isAtMost(limit - 1, left.dropFirst(), right) || isAtMost(limit - 1, left, right.dropFirst()))
  }
}
