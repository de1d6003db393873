package import AdminGateway
import CommandLine
import Core
import Database
import Features
import FileInterface
import FileService
import HTTP
import Namespace
import Node
package import Runtime

/// The operations on the snapshots of the file system.
package enum SnapshotOperations {
  static let all: [AnyNodeOperation] = [list, create, delete, restore]

  package static let list = NodeOperation(
    "files snapshot list", .get, "/files/snapshots", right: .describe,
    "List the snapshots of the file system with the space that they hold, the oldest first.",
    example: Nothing()
  ) { _, call in
    try await call.withFiles { files in
      try await FileInspector(files.service).read { queries throws(DatabaseError) in
        let space = try await queries.snapshotSpace()
        return SnapshotAPI.Snapshots(
          snapshots: try await queries.snapshots().map {
            SnapshotAPI.Snapshot($0, space[$0.number] ?? SnapshotSpace())
          })
      }
    }
  }

  // A snapshot keeps what users delete, and its deletion loses it for good, so both need the right for private data.
  package static let create = NodeOperation(
    "files snapshot create", .post, "/files/snapshots", right: .node, "Take a snapshot of the file system.",
    example: SnapshotAPI.NewSnapshot(name: "before-upgrade"), subject: ["name"]
  ) { request, call in
    try await call.withFiles { files in
      let name = request.name ?? SnapshotSchedule.name("manual", at: SystemTime().wall)
      return SnapshotAPI.Snapshot(try await files.service.createSnapshot(name), SnapshotSpace())
    }
  }

  package static let delete = NodeOperation(
    "files snapshot delete", .delete, "/files/snapshots/{name}", right: .node,
    "Delete a snapshot. Its space comes back in the background.",
    example: SnapshotAPI.Name(name: "before-upgrade")
  ) { (request, call) -> Nothing in
    try await call.withFiles { try await $0.service.deleteSnapshot(request.name) }
    return Nothing()
  }

  package static let restore = NodeOperation(
    "files snapshot restore", .post, "/files/snapshots/{name}/restoration", right: .node,
    "Restore a file or a directory from a snapshot.",
    example: SnapshotAPI.Restore(name: "before-upgrade", path: "/photos", destination: nil), kind: .job,
    audit: .attempted,
    subject: ["name", "path"]
  ) { (request, call) -> SnapshotAPI.Restored in
    guard request.path.beginsWithSlash, request.destination?.beginsWithSlash != false else {
      throw CommandFailure(.usage, "paths must begin with /, at the root of the file system")
    }
    let progress = call.progress(ProgressState("restoring", unit: .items("names"), total: nil))
    var backup: String?
    do {
      let report = try await call.withFiles(about: request.path) { files in
        try await SnapshotRestorer(files.service).restore(
          request.path, from: request.name, to: request.destination
        ) {
          backup = $0.backup
          progress.advance(to: $0.restored + $0.removed + $0.unchanged)
        }
      }
      return SnapshotAPI.Restored(
        backup: report.backup, restored: report.restored, removed: report.removed, unchanged: report.unchanged
      )
    } catch {
      if let backup {
        call.warn(
          "a part may be restored: run the command again for the rest, or go back to the snapshot \(backup)")
      }
      throw error
    }
  }
}

/// The requests and responses of `SnapshotOperations`.
package enum SnapshotAPI {
  package struct Snapshot: Codable, Sendable {
    package let name: String
    package let created: Timestamp
    /// That of its event in the topic `files`.
    package let offset: Int64
    /// The schedule that has taken it and will delete it; null if a user has.
    package let schedule: String?
    /// Its content that has been overwritten or deleted since, without parity.
    package let heldBytes: Int
    /// The part of that which no other snapshot has.
    package let ownBytes: Int

    fileprivate init(_ snapshot: FileSnapshot, _ space: SnapshotSpace) {
      name = snapshot.name
      created = snapshot.created
      offset = snapshot.offset
      schedule = snapshot.schedule.isEmpty ? nil : snapshot.schedule
      heldBytes = space.heldBytes
      ownBytes = space.ownBytes
    }
  }

  package struct Snapshots: Codable, Sendable {
    package let snapshots: [Snapshot]
  }

  package struct NewSnapshot: Codable, Sendable {
    /// Null for one with the time.
    let name: String?

    package init(name: String?) { self.name = name }
  }

  package struct Name: Codable, Sendable {
    let name: String

    package init(name: String) { self.name = name }
  }

  package struct Restore: Codable, Sendable {
    let name, path: String
    /// A free path; null to replace what has `path` now.
    let destination: String?

    package init(name: String, path: String, destination: String?) {
      self.name = name
      self.path = path
      self.destination = destination
    }
  }

  /// The result of a restoration, counted in names.
  package struct Restored: Codable, Sendable {
    /// The snapshot of the state before; null if there was a destination.
    package let backup: String?
    package let restored, removed, unchanged: Int
  }
}
