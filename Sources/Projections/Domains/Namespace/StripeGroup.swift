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
  /// Returns the groups of all stripes, those of deleted files and of snapshots included. It reads every stripe once.
  public func stripeGroups() async throws(DatabaseError) -> [StripeGroup] {
    try await tables.rows(
      """
      SELECT data_chunks, parity_chunks, policy_data_chunks, disks, COUNT(*), CAST(SUM(content_bytes) AS INTEGER)
      FROM (
        SELECT data_chunks, parity_chunks, policy_data_chunks, disks, content_bytes FROM stripes
        UNION ALL
        SELECT data_chunks, parity_chunks, policy_data_chunks, disks, content_bytes FROM kept_stripes
        WHERE EXISTS (SELECT 1 FROM snapshots WHERE number > since AND number <= until)) s
      GROUP BY disks, data_chunks, parity_chunks, policy_data_chunks
      """
    ) { row throws(DatabaseError) in
      StripeGroup(
        dataChunks: try row.take(), parityChunks: try row.take(), policyDataChunks: try row.take(),
        disks: try FileStripe.disks(inList: try row.take()), stripes: try row.take(),
        contentBytes: try row.take())
    }
  }

  /// Returns about the number of stripes that a walk has ahead.
  public func stripeCount(after last: StripeID) async throws(DatabaseError) -> Int {
    try await tables.first(
      """
      SELECT (SELECT COUNT(*) FROM stripes WHERE (inode, stripe) > (?1, ?2))
        + (SELECT COUNT(*) FROM kept_stripes WHERE inode >= ?3)
      """, last.inode, Int64(clamping: last.index), last.inode.isInSnapshot ? last.inode.live : InodeNumber(0)
    ) { row throws(DatabaseError) in try row.take(Int.self) } ?? 0
  }

  /// Counts the names at and below an inode, up to `maximum`, and the content in the stripes of their files.
  public func usage(below top: InodeNumber, maximum: Int) async throws(DatabaseError) -> (
    names: Int, bytes: Int
  ) {
    try await tables.first(
      """
      WITH RECURSIVE below (inode) AS (
        SELECT inode FROM inodes WHERE inode = ?1
        UNION ALL SELECT e.inode FROM below b JOIN entries e ON e.directory = b.inode)
      SELECT COUNT(*), CAST(coalesce(SUM(i.stored_bytes), 0) AS INTEGER)
      FROM (SELECT inode FROM below LIMIT ?2) n JOIN inodes i ON i.inode = n.inode
      """, top, maximum
    ) { row throws(DatabaseError) in (try row.take(Int.self), try row.take(Int.self)) } ?? (0, 0)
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
