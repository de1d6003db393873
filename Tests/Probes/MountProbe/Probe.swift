// A process that mounts an in-memory file system until it gets a signal: `mount-probe DIRECTORY [OPTION,…] [LOOPS]`.

import FileInterface
import FilesTestKit
import Glibc
import Mount
import Observability
import Runtime

/// Prints the process's number when the directory is ready.
final class MountService: Service {
  let name = "mount"
  private let directory: String
  private let options: MountOptions
  private let group: EventLoopGroup
  private let log: Logger
  private let mount = LockedValue<Mount?>(nil)

  init(_ directory: String, _ options: MountOptions, loops: Int?, _ log: Logger) throws {
    self.directory = directory
    self.options = options
    self.log = log
    group = try EventLoopGroup(EventLoopGroup.Configuration(loops: loops ?? EventLoopGroup.coreCount))
  }

  func start() async throws {
    let mount = try await Mount(
      at: directory, of: ModelFileSystem(), options: options, on: group, logger: log)
    self.mount.withLock { $0 = mount }
    print("mounted by \(getpid())")
    fflush(nil)
  }

  func run() async throws { await mount.withLock { $0 }?.ended }

  func stop(deadline: MonotonicInstant) async {
    await mount.withLock { $0 }?.unmount()
    await group.shutdown()
  }
}

@main
struct Probe {
  static func main() throws {
    ProcessSignals.block()
    let arguments = CommandLine.arguments
    guard arguments.count > 1 else {
      print("usage: mount-probe DIRECTORY [OPTION,...] [LOOPS]")
      exit(64)
    }
    var options = MountOptions()
    for option in arguments.count > 2 ? arguments[2].split(separator: ",") : [] {
      guard try options.apply(option) else {
        print("unknown option \(option)")
        exit(64)
      }
    }
    let logs = try LoggingPipeline(sink: DescriptorSink.standardError(), levels: LogLevels(.info))
    let service = try MountService(
      arguments[1], options, loops: arguments.count > 3 ? Int(arguments[3]) : nil, logs.logger("mount"))
    try ServiceGroup(services: [service], logs: logs).runAndExit()
  }
}
