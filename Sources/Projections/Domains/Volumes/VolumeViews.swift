public import Database
public import Projections

extension VolumesDomain: PublishedProjection {
  public func views(reading tables: TableReader) async throws(DatabaseError) -> [Relation] { Self.views }

  private static let common: [ViewColumn] = [
    .text("server", "The address of the volume server."),
    .integer("volume_id", "The number of the volume."),
    .text("directory", "The directory on the server."),
    .text("collection", "The collection, or empty."),
    .text("disk_type", "The type of the disk."),
    .time("added", of: "came_ms", "The time of arrival on this server."),
    .time("updated", of: "changed_ms", "The time of the last event about it."),
  ]

  private static let shardNumbers = (0..<32).map { String($0) }

  private static let views = [
    Relation(
      view: "volume_replicas", key: ["server", "volume_id"], from: "volumes",
      summary: "The volumes of each server.",
      common + [
        .text("replication", "The replica placement, such as 001."),
        .text("ttl", "The time to live, or empty."),
        .integer("is_mounted", "1 if the server serves it."),
        .bits(
          "read_only", of: "seals",
          ["unwritable", "damaged", "marked", "marked_deletable", "tiered", "disk_full"],
          "The reasons why it takes no writes, such as marked,disk_full; empty if it takes them."),
        .integer("data_bytes", "The size of the data file."),
        .integer("needles", "The number of needles."),
        .integer("deleted_needles", "The number of deleted needles."),
        .integer("deleted_bytes", "The size of the deleted needles."),
        .integer("faults", of: "nullif(faults, -1)", "The faults that the last scrub found.").nullable,
      ]),
    Relation(
      view: "volume_shards", key: ["server", "volume_id", "directory"], from: "shards",
      summary: "The shards of erasure-coded volumes in each directory.",
      common + [
        .integer("data_shards", "The data shards of the whole volume."),
        .integer("parity_shards", "The parity shards of the whole volume."),
        .bits("mounted", shardNumbers, "The numbers of the mounted shards, such as 0,3,12."),
        .bits("unmounted", shardNumbers, "The numbers of the other shards in the directory."),
      ]),
  ]
}
