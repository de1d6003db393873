import Database
import Declarations

/// Counts the rows that a revision would make due at once.
struct DueCounter {
  private let declaration: Declaration
  private let time: Int64

  /// - Parameter time: the present, in milliseconds since 1970.
  init(_ declaration: Declaration, at time: Int64) {
    self.declaration = declaration
    self.time = time
  }

  /// Returns, for each timer and call, how many more rows are due in the revision's tables than in the tables in use.
  func newRows(in store: Store?, beside live: OpenGeneration?) async throws -> [String: Int] {
    var counts: [String: Int] = [:]
    for work in declaration.dueWork {
      // The rows in use are counted first, since they become fewer while their events are appended.
      let former = live?.declaration.dueWork.first { $0.type == work.type && $0.target == work.target }
      let known = try await count(former, in: live?.store)
      let added = try await count(work, in: store) - known
      if added > 0 { counts[work.label] = added }
    }
    return counts
  }

  private func count(_ work: DueWork?, in store: Store?) async throws -> Int {
    guard let work, let store else { return 0 }
    let time = time
    return try await store.read { tables throws(DatabaseError) in
      try await work.count(dueAt: time, in: tables)
    }
  }
}
