public import Database
public import Projections

extension VolumesDomain {
  /// Applies an event to the tables. It depends only on the event and its position, so that a replay gives
  /// the same rows.
  public func apply(
    _ event: VolumesEvent, at position: EventPosition, to tables: TableWriter
  ) throws(DatabaseError) {
    let projector = VolumeMapProjector(tables: tables, position: position)
    switch event {
    case .created(let event): try projector.add(event.volume, event.condition, on: event.server)
    case .received(let event):
      try projector.add(event.volume, event.condition, on: event.server, from: event.source)
    case .mounted(let event): try projector.put(event.volume, event.condition, on: event.server)
    case .configured(let event): try projector.put(event.volume, event.condition, on: event.server)
    case .sealed(let event):
      try projector.updateCondition(event.condition, of: event.volumeID, on: event.server)
    case .unsealed(let event):
      try projector.updateCondition(event.condition, of: event.volumeID, on: event.server)
    case .vacuumed(let event):
      try projector.updateCondition(event.condition, of: event.volumeID, on: event.server)
    case .scrubbed(let event):
      try projector.updateCondition(event.condition, of: event.volumeID, on: event.server)
      try tables.write(
        "UPDATE volumes SET faults = ?3 WHERE server = ?1 AND volume_id = ?2", event.server, event.volumeID,
        event.faults)
    case .unmounted(let event):
      try tables.write(
        "UPDATE volumes SET is_mounted = 0, changed_ms = ?3 WHERE server = ?1 AND volume_id = ?2",
        event.server, event.volumeID, position.time)
    case .deleted(let event): try projector.remove(event.volumeID, from: event.server)
    case .decoded(let event): try projector.add(event.volume, event.condition, on: event.server)
    case .encoded(let event): try projector.put(event.shards, on: event.server)
    case .shardsReceived(let event): try projector.put(event.shards, on: event.server, from: event.source)
    case .shardsRebuilt(let event): try projector.put(event.shards, on: event.server)
    case .shardsMounted(let event): try projector.put(event.shards, on: event.server)
    case .shardsUnmounted(let event): try projector.put(event.shards, on: event.server)
    case .shardsDeleted(let event): try projector.put(event.shards, on: event.server)
    case .forgotten(let event):
      try tables.write("DELETE FROM volumes WHERE server = ?1", event.server)
      try tables.write("DELETE FROM shards WHERE server = ?1", event.server)
    }
  }
}

/// The projector of volume events.
private struct VolumeMapProjector {
  let tables: TableWriter
  let position: EventPosition

  /// Adds a new volume, and replaces one with the same number whose deletion was never reported.
  func add(
    _ volume: Varve_Volumes_V1_Volume, _ condition: Varve_Volumes_V1_Condition, on server: String,
    from source: String = ""
  ) throws(DatabaseError) {
    try remove(volume.volumeID, from: server)
    try put(volume, condition, on: server, from: source)
  }

  /// Inserts or updates a mounted volume. An update keeps the origin and the time of arrival.
  func put(
    _ volume: Varve_Volumes_V1_Volume, _ condition: Varve_Volumes_V1_Condition, on server: String,
    from source: String = ""
  ) throws(DatabaseError) {
    let description = VolumeDescription(stored: volume)
    let now = try VolumeCondition(stored: condition)
    try tables.write(
      """
      INSERT INTO volumes (
        server, volume_id, collection, replication, ttl, disk_type, directory, needle_version, is_mounted,
        seals, data_bytes, needles, deleted_needles, deleted_bytes, vacuums, source, came_ms, changed_ms)
      VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8, 1, ?9, ?10, ?11, ?12, ?13, ?14, ?15, ?16, ?16)
      ON CONFLICT (server, volume_id) DO UPDATE
      SET collection = excluded.collection, replication = excluded.replication, ttl = excluded.ttl,
        disk_type = excluded.disk_type, directory = excluded.directory,
        needle_version = excluded.needle_version, is_mounted = 1, seals = excluded.seals,
        data_bytes = excluded.data_bytes, needles = excluded.needles,
        deleted_needles = excluded.deleted_needles, deleted_bytes = excluded.deleted_bytes,
        vacuums = excluded.vacuums, changed_ms = excluded.changed_ms
      """, server, volume.volumeID, description.collection, description.replication, description.ttl,
      description.diskType,
      description.directory, description.needleVersion, now.seals, now.dataBytes, now.needles,
      now.deletedNeedles,
      now.deletedBytes, now.vacuums, source, position.time)
  }

  /// Updates the condition of a volume.
  func updateCondition(
    _ condition: Varve_Volumes_V1_Condition, of volume: UInt32, on server: String
  ) throws(DatabaseError) {
    let now = try VolumeCondition(stored: condition)
    try tables.write(
      """
      UPDATE volumes
      SET seals = ?3, data_bytes = ?4, needles = ?5, deleted_needles = ?6, deleted_bytes = ?7, vacuums = ?8,
        changed_ms = ?9
      WHERE server = ?1 AND volume_id = ?2
      """, server, volume, now.seals, now.dataBytes, now.needles, now.deletedNeedles, now.deletedBytes,
      now.vacuums, position.time)
  }

  func remove(_ volume: UInt32, from server: String) throws(DatabaseError) {
    try tables.write("DELETE FROM volumes WHERE server = ?1 AND volume_id = ?2", server, volume)
  }

  /// Inserts, updates or deletes the shards of a volume in one directory. The origin is kept unless there is
  /// a new one.
  func put(
    _ shards: Varve_Volumes_V1_Shards, on server: String, from source: String = ""
  ) throws(DatabaseError) {
    let now = ShardDescription(stored: shards)
    if now.all.isEmpty {
      return try tables.write(
        "DELETE FROM shards WHERE server = ?1 AND volume_id = ?2 AND directory = ?3", server, now.id,
        now.directory)
    }
    try tables.write(
      """
      INSERT INTO shards (
        server, volume_id, directory, collection, disk_type, data_shards, parity_shards, cut_at_ns, mounted,
        unmounted, source, came_ms, changed_ms)
      VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8, ?9, ?10, ?11, ?12, ?12)
      ON CONFLICT (server, volume_id, directory) DO UPDATE
      SET collection = excluded.collection, disk_type = excluded.disk_type,
        data_shards = excluded.data_shards, parity_shards = excluded.parity_shards,
        cut_at_ns = excluded.cut_at_ns, mounted = excluded.mounted, unmounted = excluded.unmounted,
        source = CASE excluded.source WHEN '' THEN shards.source ELSE excluded.source END,
        changed_ms = excluded.changed_ms
      """, server, now.id, now.directory, now.collection, now.diskType, now.dataShards, now.parityShards,
      now.cutAt, now.mounted, now.unmounted, source, position.time)
  }
}
