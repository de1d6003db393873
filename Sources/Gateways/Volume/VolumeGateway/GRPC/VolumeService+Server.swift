import Disk
public import GRPC
import Glibc
import Needles
import Runtime
public import VolumeProtocol

extension VolumeService {
  public func getState(
    _ request: VolumeServerPb_GetStateRequest, _ call: GRPCCall
  ) async throws(GRPCStatus) -> VolumeServerPb_GetStateResponse {
    var response = VolumeServerPb_GetStateResponse()
    response.state = server.state.current
    return response
  }

  /// Changes the persistent state of the server. A request without one returns the current state.
  public func setState(
    _ request: VolumeServerPb_SetStateRequest, _ call: GRPCCall
  ) async throws(GRPCStatus) -> VolumeServerPb_SetStateResponse {
    try admit(call)
    var response = VolumeServerPb_SetStateResponse()
    guard request.hasState else {
      response.state = server.state.current
      return response
    }
    do {
      response.state = try await server.state.change(to: request.state)
    } catch {
      switch error {
      case .version(let current, let requested):
        throw GRPCStatus(
          .failedPrecondition, "version mismatch for VolumeServerState (got \(current), want \(requested))")
      case .needles(let error): throw GRPCStatus(error, "the state was not changed")
      }
    }
    server.master.announce(.state(response.state))
    return response
  }

  public func volumeServerStatus(
    _ request: VolumeServerPb_VolumeServerStatusRequest, _ call: GRPCCall
  ) async throws(GRPCStatus) -> VolumeServerPb_VolumeServerStatusResponse {
    var response = VolumeServerPb_VolumeServerStatusResponse()
    response.version = server.configuration.version
    response.dataCenter = server.identity.dataCenter
    response.rack = server.identity.rack
    response.state = server.state.current
    let memory = MemoryUsage.now()
    response.memoryStatus.goroutines = Int32(clamping: memory.threads)
    response.memoryStatus.all = memory.totalBytes
    response.memoryStatus.free = memory.freeBytes
    response.memoryStatus.used = memory.totalBytes - min(memory.totalBytes, memory.freeBytes)
    response.memoryStatus.self_p = memory.residentBytes
    response.memoryStatus.heap = memory.residentBytes
    response.diskStatuses = server.store.locations.map { location in
      let space = location.space
      var disk = VolumeServerPb_DiskStatus()
      disk.dir = location.settings.path.string
      disk.all = space.totalBytes
      disk.free = space.availableBytes
      disk.used = space.totalBytes - min(space.totalBytes, space.availableBytes)
      if space.totalBytes > 0 {
        disk.percentFree = Float(disk.free) / Float(disk.all) * 100
        disk.percentUsed = Float(disk.used) / Float(disk.all) * 100
      }
      return disk
    }
    return response
  }

  /// Ends the heartbeats for good.
  public func volumeServerLeave(
    _ request: VolumeServerPb_VolumeServerLeaveRequest, _ call: GRPCCall
  ) async throws(GRPCStatus) -> VolumeServerPb_VolumeServerLeaveResponse {
    try admit(call)
    server.master.leave()
    return VolumeServerPb_VolumeServerLeaveResponse()
  }

  /// Returns the time of this server, and on request that of one of its masters.
  public func ping(
    _ request: VolumeServerPb_PingRequest, _ call: GRPCCall
  ) async throws(GRPCStatus) -> VolumeServerPb_PingResponse {
    var response = VolumeServerPb_PingResponse()
    let time = call.loop.time
    response.startTimeNs = time.wall.nanoseconds
    if !request.target.isEmpty {
      guard request.targetType == "master", let target = ServerAddress(request.target),
        server.master.mayPing(target)
      else {
        throw GRPCStatus(
          .invalidArgument, "unknown ping target \(request.target) of type \(request.targetType)")
      }
      do {
        response.remoteTimeNs = try await server.master.ping(target)
      } catch {
        throw GRPCStatus(.unavailable, "ping master \(target): \(error)")
      }
    }
    response.stopTimeNs = max(time.wall.nanoseconds, response.startTimeNs)
    return response
  }
}

/// The memory of the machine and of this process.
struct MemoryUsage {
  var totalBytes: UInt64 = 0
  /// The memory that is available without swapping.
  var freeBytes: UInt64 = 0
  var residentBytes: UInt64 = 0
  var threads = 1

  /// Reads `/proc`. Missing figures stay 0.
  static func now() -> MemoryUsage {
    var usage = MemoryUsage()
    for (name, value) in fields(of: "/proc/meminfo") {
      if name == "MemTotal" { usage.totalBytes = value << 10 }
      if name == "MemAvailable" { usage.freeBytes = value << 10 }
    }
    for (name, value) in fields(of: "/proc/self/status") {
      if name == "VmRSS" { usage.residentBytes = value << 10 }
      if name == "Threads" { usage.threads = Int(clamping: value) }
    }
    return usage
  }

  /// Parses the lines `Name:  123 kB` of a file in `/proc`, which has a few kilobytes.
  private static func fields(of path: String) -> [(Substring, UInt64)] {
    let descriptor = open(path, O_RDONLY | O_CLOEXEC)
    guard descriptor >= 0 else { return [] }
    defer { close(descriptor) }
    var bytes = [UInt8](repeating: 0, count: 16 << 10)
    let count = read(descriptor, &bytes, bytes.count)
    guard count > 0 else { return [] }
    return String(decoding: bytes[..<count], as: UTF8.self).split(separator: "\n").compactMap { line in
      guard let colon = line.firstIndex(of: ":") else { return nil }
      let digits = line[colon...].drop { !$0.isNumber }.prefix { $0.isNumber }
      return UInt64(digits).map { (line[..<colon], $0) }
    }
  }
}
