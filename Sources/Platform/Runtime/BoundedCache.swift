/// A dictionary of limited size that forgets the entries which were not used recently.
///
/// It has two generations of up to half its capacity each. A full young generation replaces the old one, and an entry that is
/// used moves to the young one. That approximates an LRU cache without a list to maintain on every hit.
public struct BoundedCache<Key: Hashable, Value> {
  @usableFromInline let generationSize: Int
  @usableFromInline var young: [Key: Value] = [:]
  @usableFromInline var old: [Key: Value] = [:]

  /// - Parameter capacity: the maximum number of entries. Half as many of the most recently used ones are always kept.
  @inlinable
  public init(capacity: Int) {
    precondition(capacity >= 2, "each generation holds an entry")
    generationSize = capacity / 2
  }

  @inlinable
  public var count: Int { young.count + old.count }

  /// Reading an entry counts as a use.
  @inlinable
  public subscript(key: Key) -> Value? {
    mutating get {
      if let value = young[key] { return value }
      guard let value = old[key] else { return nil }
      self[key] = value
      return value
    }
    set {
      if !old.isEmpty { old[key] = nil }
      if newValue != nil && young.count >= generationSize && young[key] == nil {
        old = young
        young = [:]
      }
      young[key] = newValue
    }
  }

  @inlinable
  public mutating func removeAll() {
    old = [:]
    young = [:]
  }

  @inlinable
  public mutating func removeAll(where isRemoved: (Key, Value) -> Bool) {
    young = young.filter { !isRemoved($0.key, $0.value) }
    old = old.filter { !isRemoved($0.key, $0.value) }
  }
}

extension BoundedCache: Sendable where Key: Sendable, Value: Sendable {}
