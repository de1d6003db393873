import Core
import Foundation
import GRPC
import Observability
import Runtime
import TestKit
import Testing
import VolumeGateway
import VolumeProtocol

@testable import Needles

/// The implementation of a volume server. Both must pass the same scenarios; a scenario that SeaweedFS fails
/// is wrong.
enum Implementation: CaseIterable, Sendable, CustomTestStringConvertible {
  case varve, seaweed

  /// Those that the scenarios run with. SeaweedFS's turn tests the scenarios themselves, so only long runs have it.
  static let tested = TestLength.isLong ? allCases : [.varve]

  /// Sources and destinations for scenarios with two servers. Only long runs pair SeaweedFS with itself.
  static var pairs: [(Implementation, Implementation)] {
    var pairs: [(Implementation, Implementation)] = [
      (.varve, .varve), (.varve, .seaweed), (.seaweed, .varve),
    ]
    if TestLength.isLong { pairs.append((.seaweed, .seaweed)) }
    return pairs
  }

  var testDescription: String { self == .varve ? "Varve" : "SeaweedFS" }

  /// Starts a server with five-byte offsets, which SeaweedFS's release has.
  func start(
    of master: SeaweedServer, environment: [String: String] = [:], _ more: [String] = []
  ) throws -> SeaweedServer {
    // By default servers do not copy from others on this machine.
    let flags = ["-volume.allowUntrustedRemoteEndpoints"]
    return switch self {
    case .seaweed: try .volumeServer(of: master, environment: environment, flags + more)
    case .varve:
      try .volumeServer(
        of: master, program: BuiltProgram.url("varve").path, environment: environment,
        flags + ["-index.offsetBytes=5"] + more)
    }
  }
}

/// The flag that servers outside a test's machine have.
let checkingEndpoints = ["-volume.allowUntrustedRemoteEndpoints=false"]

/// A SeaweedFS master with one or several volume servers, and their gRPC clients.
struct Scenario: Sendable {
  let master: SeaweedServer
  let servers: [SeaweedServer]
  let callers: [VolumeServerPb_VolumeServerServiceClient]
  let masterCalls: MasterPb_SeaweedServiceClient

  /// The first server.
  var server: SeaweedServer { servers[0] }
  /// The client of the first server.
  var calls: VolumeServerPb_VolumeServerServiceClient { callers[0] }
  /// The client of the second server.
  var secondCalls: VolumeServerPb_VolumeServerServiceClient { callers[1] }

  /// Runs `body` with new servers.
  ///
  /// - Parameters:
  ///   - configuration: the directory of the master's settings.
  ///   - environment: variables of the volume servers.
  static func with(
    _ implementations: Implementation..., flags: [String] = [], configuration: String? = nil,
    environment: [String: String] = [:], _ body: (Scenario) async throws -> Void
  ) async throws {
    try await with(
      implementations, flags: flags, configuration: configuration, environment: environment, body)
  }

  /// Runs `body` with new servers.
  static func with(
    _ implementations: [Implementation], flags: [String] = [], configuration: String? = nil,
    environment: [String: String] = [:], _ body: (Scenario) async throws -> Void
  ) async throws {
    try await ScenarioEnvironment.run { loop in
      let master = try SeaweedServer.master(configuration: configuration)
      let servers = try implementations.map { try $0.start(of: master, environment: environment, flags) }
      let channels = MasterChannels(tls: nil, on: loop, logger: .disabled)
      let open = servers.map { channels.open(ServerAddress("127.0.0.1:\($0.port).\($0.grpcPort)")!) }
      let toMaster = channels.open(ServerAddress(master.address)!)
      let scenario = Scenario(
        master: master, servers: servers, callers: open.map { VolumeServerPb_VolumeServerServiceClient($0) },
        masterCalls: MasterPb_SeaweedServiceClient(toMaster))
      let outcome: Result<Void, any Error>
      do { outcome = .success(try await body(scenario)) } catch { outcome = .failure(error) }
      for channel in open + [toMaster] { await channel.close(within: .zero) }
      for server in servers { server.kill() }
      if case .failure = outcome { for server in servers { print(server.logText.suffix(3000)) } }
      try outcome.get()
    }
  }

  // MARK: Calls

  /// Creates an empty volume.
  func allocate(
    _ id: UInt32, collection: String = "", replication: String = "000", on server: Int = 0
  ) async throws {
    var request = VolumeServerPb_AllocateVolumeRequest()
    (request.volumeID, request.collection, request.replication) = (id, collection, replication)
    request.version = 3
    _ = try await callers[server].allocateVolume(request)
  }

  /// Waits until the master knows that the first server has a volume. A server responds before it has reported it.
  func waitUntilRegistered(_ volume: UInt32) async throws {
    try await waitUntil { master.get("/dir/lookup?volumeId=\(volume)").contains(server.address) }
  }

  /// Stores a needle as an encoded record.
  @discardableResult
  func put(
    _ id: UInt64, in volume: UInt32, cookie: UInt32 = 0x1234_5678, _ data: String,
    flags: NeedleFlags = [], on server: Int = 0
  ) async throws -> ByteBuffer {
    try await put(id, in: volume, cookie: cookie, ByteBuffer(data), flags: flags, on: server)
  }

  @discardableResult
  func put(
    _ id: UInt64, in volume: UInt32, cookie: UInt32 = 0x1234_5678, _ data: ByteBuffer,
    flags: NeedleFlags = [], on server: Int = 0
  ) async throws -> ByteBuffer {
    let blob = Self.record(id, cookie: cookie, data, flags: flags)
    var request = VolumeServerPb_WriteNeedleBlobRequest()
    (request.volumeID, request.needleID, request.needleBlob) = (volume, id, blob)
    request.size = Int32(NeedleHeader(blob.readable)?.size ?? 0)
    _ = try await callers[server].writeNeedleBlob(request)
    return blob
  }

  static func record(_ id: UInt64, cookie: UInt32, _ data: ByteBuffer, flags: NeedleFlags = []) -> ByteBuffer
  {
    var needle = Needle(
      id: NeedleID(rawValue: id), cookie: NeedleCookie(rawValue: cookie), data: data, flags: flags,
      lastModified: 1_700_000_000)
    needle.size = Int32(needle.bodyBytes(version: .three))
    needle.appendedAt = 1
    var record = ByteBuffer()
    needle.appendHead(to: &record, version: .three)
    record.append(needle.data)
    needle.appendTail(to: &record, version: .three)
    return record
  }

  /// The live needles of a volume, in file order.
  func needles(of volume: UInt32, on server: Int = 0) async throws -> [String] {
    var request = VolumeServerPb_ReadAllNeedlesRequest()
    request.volumeIds = [volume]
    var live: [String] = []
    for needle in try await callers[server].readAllNeedles(request).all() where !needle.needleBlob.isEmpty {
      var statusRequest = VolumeServerPb_VolumeNeedleStatusRequest.of(volume)
      statusRequest.needleID = needle.needleID
      do throws(GRPCStatus) {
        _ = try await callers[server].volumeNeedleStatus(statusRequest)
      } catch {
        // SeaweedFS also returns deleted needles until the vacuum.
        #expect(error.message.contains("already deleted"))
        continue
      }
      live.append(needle.needleBlob.withReadableBytes { String(decoding: $0, as: UTF8.self) })
    }
    return live
  }

  /// The last entry of a volume's index.
  func lastEntry(of volume: UInt32, on server: Int = 0) async throws -> IndexEntry {
    let file = try await file(".idx", of: volume, on: server)
    let width = OffsetWidth.five
    return file.withReadableBytes { IndexEntry($0, at: $0.count - width.rowBytes, width: width) }
  }

  func file(_ ending: String, of volume: UInt32, on server: Int = 0) async throws -> ByteBuffer {
    var request = VolumeServerPb_CopyFileRequest()
    (request.volumeID, request.ext, request.stopOffset) = (volume, ending, UInt64(Int64.max))
    request.compactionRevision = .max
    var file = ByteBuffer()
    for piece in try await callers[server].copyFile(request).all() { file.append(piece.fileContent) }
    return file
  }

  func setMaintenance(_ isOn: Bool) async throws {
    var request = VolumeServerPb_SetStateRequest()
    request.state = try await calls.getState(.init()).state
    request.state.maintenance = isOn
    _ = try await calls.setState(request)
  }
}

extension GRPCResponseStream {
  /// Reads all responses.
  func all() async throws(GRPCStatus) -> [Response] {
    var all: [Response] = []
    while let response = try await next() { all.append(response) }
    return all
  }
}

/// Expects that a call fails with a message that contains `part`, ignoring case.
func expectFailure(
  _ part: String, at location: SourceLocation = #_sourceLocation, _ call: () async throws -> Void
) async {
  do {
    try await call()
    Issue.record("the call succeeded, without \"\(part)\"", sourceLocation: location)
  } catch let status as GRPCStatus {
    #expect(
      part.isEmpty || status.message.lowercased().contains(part.lowercased()), "\(status)",
      sourceLocation: location)
  } catch {
    Issue.record("\(error)", sourceLocation: location)
  }
}

/// Limits the number of concurrent scenarios. They block threads while they wait for processes and sockets,
/// so each has its own thread instead of one that all tests share.
actor ScenarioEnvironment {
  static let shared = ScenarioEnvironment(capacity: 4)

  private var capacity: Int
  private var waiting: [CheckedContinuation<Void, Never>] = []

  private init(capacity: Int) { self.capacity = capacity }

  private func enter() async {
    if capacity > 0 {
      capacity -= 1
    } else {
      await withCheckedContinuation { waiting.append($0) }
    }
  }

  private func leave() {
    if waiting.isEmpty { capacity += 1 } else { waiting.removeFirst().resume() }
  }

  /// Runs `body` on its own thread when the limit allows it.
  ///
  /// - Parameter body: receives an event loop for connections.
  nonisolated static func run(_ body: (EventLoop) async throws -> Void) async throws {
    await shared.enter()
    let outcome: Result<Void, any Error>
    do {
      let group = try EventLoopGroup(EventLoopGroup.Configuration(loops: 2))
      do {
        try await withTaskExecutorPreference(group.loops[0]) { try await body(group.loops[1]) }
        outcome = .success(())
      } catch {
        outcome = .failure(error)
      }
      await group.shutdown()
    } catch {
      outcome = .failure(error)
    }
    await shared.leave()
    try outcome.get()
  }
}

/// Requests that are determined by the volume's id.
protocol VolumeRequest {
  init()
  var volumeID: UInt32 { get set }
}

extension VolumeRequest {
  static func of(_ volume: UInt32) -> Self {
    var request = Self()
    request.volumeID = volume
    return request
  }
}

extension VolumeServerPb_VolumeStatusRequest: VolumeRequest {}
extension VolumeServerPb_VolumeSyncStatusRequest: VolumeRequest {}
extension VolumeServerPb_ReadVolumeFileStatusRequest: VolumeRequest {}
extension VolumeServerPb_VolumeMountRequest: VolumeRequest {}
extension VolumeServerPb_VolumeUnmountRequest: VolumeRequest {}
extension VolumeServerPb_VolumeDeleteRequest: VolumeRequest {}
extension VolumeServerPb_VolumeConfigureRequest: VolumeRequest {}
extension VolumeServerPb_VolumeConsolidateIndexRequest: VolumeRequest {}
extension VolumeServerPb_VolumeMarkReadonlyRequest: VolumeRequest {}
extension VolumeServerPb_VolumeMarkWritableRequest: VolumeRequest {}
extension VolumeServerPb_VacuumVolumeCheckRequest: VolumeRequest {}
extension VolumeServerPb_VacuumVolumeCompactRequest: VolumeRequest {}
extension VolumeServerPb_VacuumVolumeCommitRequest: VolumeRequest {}
extension VolumeServerPb_VacuumVolumeCleanupRequest: VolumeRequest {}
extension VolumeServerPb_VolumeIncrementalCopyRequest: VolumeRequest {}
extension VolumeServerPb_CopyFileRequest: VolumeRequest {}
extension VolumeServerPb_VolumeCopyRequest: VolumeRequest {}
extension VolumeServerPb_VolumeTailSenderRequest: VolumeRequest {}
extension VolumeServerPb_VolumeTailReceiverRequest: VolumeRequest {}
extension VolumeServerPb_ReadNeedleBlobRequest: VolumeRequest {}
extension VolumeServerPb_ReadNeedleMetaRequest: VolumeRequest {}
extension VolumeServerPb_WriteNeedleBlobRequest: VolumeRequest {}
extension VolumeServerPb_VolumeNeedleStatusRequest: VolumeRequest {}
extension VolumeServerPb_ReceiveFileInfo: VolumeRequest {}
