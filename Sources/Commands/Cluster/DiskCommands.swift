import Cluster
import CommandLine
import Configuration
import Database

struct DiskAddCommand: DataCommand {
  static let about = CommandDescription(
    "add", "Add a disk to a node.",
    purpose: "Needs the data directory's lock.",
    examples: [
      CommandExample(
        "varve cluster disk add alpha main /srv/main --total '4 TiB' --free '4 TiB'", "Add an empty disk.")
    ],
    exitCodes: ExitCodes.projections)

  var options = ClusterOptions()
  var id: DiskID?
  var total = ByteSize(bytes: 0)
  var free = ByteSize(bytes: 0)
  var minFree = ByteSize(bytes: NewDisk.minFreeBytesStandard)
  var node = ""
  var name = ""
  var path = ""

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.options)
    arguments.option("id", \.id, .clusterID, "Id of the disk; default: a new one.")
    arguments.option("total", \.total, .diskSize, "Size of the disk; 0: unknown.")
    arguments.option("free", \.free, .diskSize, "Free space.")
    arguments.option("min-free", \.minFree, .diskSize, "Reserved space.")
    arguments.argument("NODE", \.node, .clusterName, "Name or id of the node.")
    arguments.argument("NAME", \.name, .clusterName, "Name of the disk.")
    arguments.argument("PATH", \.path, .directory, "Directory of the disk on its node.")
  }

  func execute(_ console: Console) async throws {
    let disk = NewDisk(
      id: id, name: name, path: path, totalBytes: total.bytes, freeBytes: free.bytes,
      minFreeBytes: minFree.bytes)
    try await options.submit(console) { cluster in
      .addDisk(try await cluster.node(node).id, disk)
    } message: { reply in
      "disk \(name) added to \(node): \(reply.diskIds.first.flatMap { DiskID(bytes: $0) }?.description ?? "")"
    }
  }
}

struct DiskListCommand: DataCommand {
  static let about = CommandDescription(
    "list", "List the disks of one or all nodes.",
    purpose: "Works beside a running node.",
    examples: [
      CommandExample("varve cluster disk list", "List the disks in use."),
      CommandExample(
        "varve cluster disk list alpha --all", "List the disks of a node, including retired ones."),
    ],
    exitCodes: ExitCodes.projections)

  var options = ClusterOptions()
  var includesRetired = false
  var node: String?

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.options)
    arguments.flag("all", short: "a", \.includesRetired, "Include retired disks.")
    arguments.argument("NODE", \.node, .clusterName, "Name or id of a node; default: all nodes.")
  }

  func execute(_ console: Console) async throws {
    let includesRetired = includesRetired
    let (disks, names) = try await options.read(console) { cluster in
      try await cluster.requireCluster()
      let id: NodeID?
      if let node { id = try await cluster.node(node).id } else { id = nil }
      return try await cluster.query { queries throws(DatabaseError) in
        let nodes = try await queries.nodes(includingRemoved: true)
        let disks = try await queries.disks(of: id, includingRetired: includesRetired)
        return (disks, Dictionary(uniqueKeysWithValues: nodes.map { ($0.id, $0.name) }))
      }
    }
    if options.isJSON {
      for disk in disks { try console.printJSON { disk.write(to: &$0) } }
    } else {
      try console.print(ClusterDisk.table(disks, names: names))
    }
  }
}

struct DiskUpdateCommand: DataCommand {
  /// The states of a disk in use.
  enum State: String, CaseIterable, Sendable {
    case online, suspect, offline

    var diskState: DiskState {
      switch self {
      case .online: .online
      case .suspect: .suspect
      case .offline: .offline
      }
    }
  }

  static let about = CommandDescription(
    "update", "Update a disk's size, free space, state or error.",
    purpose: "Options that are not given stay as they are. Needs the data directory's lock.",
    examples: [
      CommandExample("varve cluster disk update alpha main --free '1 TiB'", "Update the free space."),
      CommandExample(
        "varve cluster disk update alpha main --state offline --error 'I/O error'", "Report a failed disk."),
      CommandExample(
        "varve cluster disk update alpha main --state online --error ''", "Report its recovery."),
    ],
    exitCodes: ExitCodes.projections)

  var options = ClusterOptions()
  var total: ByteSize?
  var free: ByteSize?
  var minFree: ByteSize?
  var state: State?
  var error: String?
  var node = ""
  var disk = ""

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.options)
    arguments.option("total", \.total, .diskSize, "Size of the disk.")
    arguments.option("free", \.free, .diskSize, "Free space.")
    arguments.option("min-free", \.minFree, .diskSize, "Reserved space.")
    arguments.option("state", \.state, .choice, "State of the disk.")
    arguments.option("error", \.error, .reason, "Error message; empty: none.")
    arguments.argument("NODE", \.node, .clusterName, "Name or id of the node.")
    arguments.argument("DISK", \.disk, .clusterName, "Name or id of the disk.")
    arguments.rule("update needs something to change") {
      $0.total != nil || $0.free != nil || $0.minFree != nil || $0.state != nil || $0.error != nil
    }
  }

  func execute(_ console: Console) async throws {
    let change = DiskChange(
      totalBytes: total?.bytes, freeBytes: free?.bytes, minFreeBytes: minFree?.bytes, state: state?.diskState,
      error: error)
    try await options.submit(console) { cluster in
      let node = try await cluster.node(self.node)
      return .updateDisk(node.id, try await cluster.disk(disk, of: node).id, change)
    } message: { _ in
      "disk \(disk) of \(node) updated"
    }
  }
}
