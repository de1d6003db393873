import AdminGateway
import CommandLine
import Node
import Operations
import Topology

struct DiskAddCommand: DataCommand {
  static let about = CommandDescription(
    "add", "Add a disk to a node.",
    examples: [
      CommandExample(
        "varve cluster disk add alpha main /srv/main --total '4 TiB' --free '4 TiB'", "Add an empty disk.")
    ],
    exitCodes: ExitCodes.projections)

  var options = ReportOptions()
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
    let disk = ClusterAPI.NewDisk(
      id: id?.description, name: name, path: path, totalBytes: total.bytes, freeBytes: free.bytes,
      minFreeBytes: minFree.bytes)
    try await options.report(
      ClusterOperations.addDisk, ClusterAPI.DiskAddition(node: node, disk: disk), console
    ) {
      $0.text("disk \(name) added to \(node): \($0.disks.first ?? "")")
    }
  }
}

struct DiskListCommand: DataCommand {
  static let about = CommandDescription(
    "list", "List the disks of one or all nodes.",
    examples: [
      CommandExample("varve cluster disk list", "List the disks in use."),
      CommandExample(
        "varve cluster disk list alpha --all", "List the disks of a node, including retired ones."),
    ],
    exitCodes: ExitCodes.projections)

  var options = ReportOptions()
  var includesRetired = false
  var node: String?

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.options)
    arguments.flag("all", short: "a", \.includesRetired, "Include retired disks.")
    arguments.argument("NODE", \.node, .clusterName, "Name or id of a node; default: all nodes.")
  }

  func execute(_ console: Console) async throws {
    let request = ClusterAPI.DiskFilter(node: node, all: includesRetired)
    try await options.list(ClusterOperations.listDisks, request, console, table: ClusterAPI.Disk.table)
  }
}

struct DiskUpdateCommand: DataCommand {
  static let about = CommandDescription(
    "update", "Update a disk's size, free space, state or error.",
    purpose: "Options that are not given stay as they are.",
    examples: [
      CommandExample("varve cluster disk update alpha main --free '1 TiB'", "Update the free space."),
      CommandExample(
        "varve cluster disk update alpha main --state offline --error 'I/O error'", "Report a failed disk."),
      CommandExample(
        "varve cluster disk update alpha main --state online --error ''", "Report its recovery."),
    ],
    exitCodes: ExitCodes.projections)

  var options = ReportOptions()
  var total: ByteSize?
  var free: ByteSize?
  var minFree: ByteSize?
  var state: ClusterAPI.DiskUpdate.State?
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
    let request = ClusterAPI.DiskUpdate(
      node: node, disk: disk, totalBytes: total?.bytes, freeBytes: free?.bytes, minFreeBytes: minFree?.bytes,
      state: state,
      error: error)
    try await options.report(ClusterOperations.updateDisk, request, console) {
      $0.text("disk \(disk) of \(node) updated")
    }
  }
}
