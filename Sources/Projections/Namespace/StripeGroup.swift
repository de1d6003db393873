public import Database

/// The stripes that have the same coding and the same disks, and therefore survive the same failures.
public struct StripeGroup: Hashable, Sendable {
  public var dataChunks: Int
  public var parityChunks: Int
  /// See `FileStripe.policyDataChunks`.
  public var policyDataChunks: Int
  /// The numbers of the disks, by chunk; 0: the chunk is lost.
  public var disks: [UInt32]
  public var stripes: Int
  public var contentBytes: Int
}

extension NamespaceQueries {
  /// Returns the groups of all stripes, those of deleted files included. It reads every stripe once.
  public func stripeGroups() async throws(DatabaseError) -> [StripeGroup] {
    try await tables.rows(
      """
      SELECT data_chunks, parity_chunks, policy_data_chunks, disks, COUNT(*), CAST(SUM(content_bytes) AS INTEGER)
      FROM stripes GROUP BY disks, data_chunks, parity_chunks, policy_data_chunks
      """
    ) { row throws(DatabaseError) in
      StripeGroup(
        dataChunks: try row.take(), parityChunks: try row.take(), policyDataChunks: try row.take(),
        disks: try FileStripe.disks(inList: try row.take()), stripes: try row.take(),
        contentBytes: try row.take())
    }
  }

  /// Returns runs of stripes that begin at evenly spaced inodes, so that old and new files are among them.
  public func sampleOfStripes(places: Int, stripesEach: Int) async throws(DatabaseError) -> [ListedStripe] {
    // Inodes are counted, since their numbers have wide gaps after a crash.
    let step = try await inodeCount() / places
    var (sample, place) = ([ListedStripe](), InodeNumber.root)
    for _ in 0..<places {
      var start = StripeID(inode: place, index: 0)
      if let last = sample.last?.id, last.inode >= start.inode { start = last }
      sample += try await stripes(after: start, maximum: stripesEach)
      let next = try await tables.first(
        "SELECT inode FROM inodes WHERE inode >= ?1 ORDER BY inode LIMIT 1 OFFSET ?2", place, step
      ) { row throws(DatabaseError) in try row.take(InodeNumber.self) }
      place = next ?? place
    }
    return sample
  }
}
