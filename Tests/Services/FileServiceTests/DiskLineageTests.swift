import Core
import Testing

@testable import FileService
@testable import Topology

struct DiskLineageTests {
  /// A record of the `cluster` domain. Rows list them oldest first, and refer to them by their positions.
  struct Record: Sendable {
    /// Node 0 is a single node, and the others are members of a cluster.
    var node: UInt64
    var name = "a"
    var retired: String?
    var follows: Int?
    var number: UInt32?
  }

  private static func node(_ number: UInt64) -> NodeID {
    NodeID(UUID(high: number == 0 ? 0x7000 : 0x5000, low: 1 << 63 | number))
  }

  /// Returns the lineages of the records in both orders, since the tables do not sort them by age.
  private func lineages(of records: [Record]) -> (disks: [ClusterDisk], lineages: [DiskLineage]) {
    var disks = [ClusterDisk]()
    var numbered = [UInt32: UUID]()
    for (index, record) in records.enumerated() {
      let id =
        record.follows.map { DiskLineage.successorID(of: disks[$0]) }
        ?? DiskID(UUID(high: 1, low: UInt64(index)))
      disks.append(
        ClusterDisk(
          id: id, node: Self.node(record.node), name: record.name, path: "/disk", totalBytes: 0, freeBytes: 0,
          minFreeBytes: 0, state: record.retired == nil ? .online : .retired, error: record.retired ?? "",
          added: Int64(index), updated: 0))
      if let number = record.number { numbered[number] = id.uuid }
    }
    return (disks, [disks, disks.reversed()].map { DiskLineage($0, numbered: numbered) })
  }

  private static let movedTwice = [
    Record(node: 1, retired: "moved", number: 7), Record(node: 2, retired: "moved", follows: 0),
    Record(node: 3, follows: 1),
  ]
  private static let undrained = Record(node: 0, retired: "failed", number: 7)

  private static let numbers: [(Comment, [Record], UInt32?)] = [
    ("not prepared", [Record(node: 1)], nil),
    ("its own", [Record(node: 1, number: 7)], 7),
    ("moved twice", movedTwice, 7),
    ("the same name on another node", [Record(node: 1, number: 7), Record(node: 2)], nil),
    ("added again", [undrained, Record(node: 0, follows: 0)], 7),
    (
      "added again, then moved",
      [undrained, Record(node: 0, retired: "moved", follows: 0), Record(node: 1, follows: 1)], 7
    ),
    ("another name", [undrained, Record(node: 0, name: "b")], nil),
    ("new in a cluster", [undrained, Record(node: 1)], nil),
    ("after a disk of a cluster", [Record(node: 1, retired: "failed", number: 7), Record(node: 0)], nil),
  ]

  @Test func `a disk inherits a number only from one whose chunks it may have`() {
    for (comment, records, expected) in Self.numbers {
      let (disks, lineages) = lineages(of: records)
      for lineage in lineages { #expect(lineage.number(of: disks[disks.count - 1]) == expected, comment) }
    }
  }

  private static let markers: [(Comment, [Record], node: UInt64, latest: Int?)] = [
    ("no records", [], 1, nil),
    ("another name", [Record(node: 1, name: "b")], 1, nil),
    ("the same name on two nodes", [Record(node: 1), Record(node: 2)], 1, 0),
    ("moved twice", movedTwice, 1, 2),
    ("the marker keeps the first node", movedTwice, 3, nil),
    ("moved, then retired", Array(movedTwice.prefix(2)), 1, 1),
    ("in use, beside a newer retired one", [Record(node: 1), Record(node: 1, retired: "failed")], 1, 0),
    ("all retired", [Record(node: 1, retired: "failed"), Record(node: 1, retired: "failed")], 1, 1),
  ]

  @Test func `a marker leads to the latest record of its disk`() {
    for (comment, records, node, latest) in Self.markers {
      let (disks, lineages) = lineages(of: records)
      for lineage in lineages {
        #expect(lineage.latest(named: "a", markedBy: Self.node(node)) == latest.map { disks[$0] }, comment)
      }
    }
  }

  @Test func `all records of a disk have the first as their origin`() {
    let (disks, lineages) = lineages(of: Self.movedTwice + [Record(node: 1)])
    for lineage in lineages { #expect(disks.map(lineage.origin) == [0, 0, 0, 3].map { disks[$0] }) }
  }
}
