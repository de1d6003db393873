public import Database
public import Projections

extension TopologyDomain: PublishedProjection {
  public func views(reading tables: TableReader) async throws(DatabaseError) -> [Relation] { Self.views }

  private static let views = [
    Relation(
      view: "cluster_nodes", key: ["node_id"], from: "nodes",
      summary: "The members, the removed nodes that have had disks, and the last 32 other removed nodes.",
      [
        .uuid("node_id", "The ID of the node."),
        .text("name", "Its name, which is free again after its removal."),
        .text("failure_domain", "The group of nodes that may fail together."),
        .word("state", of: "standing", ["active", "draining", "removed"]),
        .time("state_since", of: "standing_since_ms", "The time of the last change of the state."),
        .word("liveness", ["online", "suspect", "offline"]),
        .time("liveness_since", of: "liveness_since_ms", "The time of the last change of the liveness."),
        .time("joined", of: "joined_ms", "The time at which it joined."),
      ]),
    Relation(
      view: "cluster_disks", key: ["disk_id"], from: "disks d JOIN nodes n ON n.node_id = d.node_id",
      summary: "Every disk that was ever added.",
      [
        .uuid("disk_id", "The ID of the disk."),
        .uuid("node_id", of: "d.node_id", "The ID of its node."),
        .text("node", of: "n.name", "The name of its node."),
        .text("name", of: "d.name", "Its name on that node."),
        .text("path", "Its directory."),
        .word("state", ["online", "suspect", "offline", "retired"]),
        .text("error", "The reason for the state, or empty."),
        .integer("total_bytes", "Its capacity."),
        .integer("free_bytes", "Its free space as of the last report."),
        .time("added", of: "added_ms", "The time at which it was added."),
        .time("updated", of: "updated_ms", "The time of the last report."),
      ]),
    Relation(
      view: "storage_policies", key: ["path"], from: "policies",
      summary: "The erasure coding of directories.",
      [
        .text("path", of: "scope_path", "The directory below which the policy applies."),
        .integer("data_chunks", of: "data_shards", "The data chunks of a stripe."),
        .integer("parity_chunks", of: "parity_shards", "The parity chunks of a stripe."),
        .integer("stripe_bytes", "The size of a stripe."),
        .time("updated", of: "set_ms", "The time at which it was set."),
      ]),
  ]
}
