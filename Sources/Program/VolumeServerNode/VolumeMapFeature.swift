import AdminGateway
import CommandLine
import Core
import Disk
import EventLog
import Features
import Node
import NodeTables
import Observability
import Operations
import Projections
import Runtime
import VolumeGateway
import Volumes

/// Records changes of volumes in an event log of the volume server, and builds the volume map from it.
struct VolumeMapFeature: Feature {
  static let name = "volume-map"
  static let loggingModule = "map"

  /// A data directory like that of a node.
  let directory: FilePath
  let reporter: VolumeChangeReporter
  let remote: VolumeMapAPI?

  func start(_ scope: FeatureScope) async throws {
    let server = try await scope.need(VolumesFeature.self)
    let recorder = VolumeMapRecorder(reporter, of: server, scope) { .notReady(reason: $0) }
    try recorder.start(Self.name) { loop in
      // The directory is used as a command would use it, for as long as the server runs.
      var configuration = NodeConfiguration()
      configuration.data = directory.string
      configuration.runtime.loops = 1
      configuration.runtime.blockingThreads = 2
      let node = OperatedNode(configuration, on: loop)
      node.localVolumes.withLock { $0 = LocalVolumes(server: server) }
      try await withCleanup(
        { try await record(with: recorder, in: node, scope) }, cleanup: { try await node.close() })
    }
  }

  /// Opens the map, and keeps it up to date. Meanwhile `varve volumes forget` reaches it through a socket.
  private func record(with recorder: VolumeMapRecorder, in node: OperatedNode, _ scope: FeatureScope)
    async throws
  {
    let logger = scope.logger
    _ = try await node.log(mayCreate: true)
    let projections = try await node.running(ProjectionsFeature.self)
    let map = try await projections.open(try VolumesDomain())
    let api = AdminAPI(for: node, logger: logger)
    api.open()
    remote?.serve(api, of: node)
    let responder = APIResponder(ofMapIn: node, api, .owner, logger)
    let closeSocket = CommandSocket(in: directory, ofVolumeMap: true).serve(responder, scope)
    logger.info("volume map opened", ["directory": .string(directory.string)])
    try await withCleanup {
      try await recorder.report(to: map) { try await projections.engine.adoptCurrentTables() }
    } cleanup: {
      if !scope.isStopping { remote?.suspend() }
      await api.close()
      await closeSocket(.seconds(1))
    }
  }
}
