import Core
import FileInterface
import FilesTestKit
import Glibc
import Mount
import Namespace
import Runtime
import TestKit
import Testing

@Suite(.enabled(if: MountedDirectory.isPossible, MountedDirectory.reason)) struct AccessControlListTests {
  /// The kernel asks for the ACL of a file that belongs to another user before it opens the file.
  @Test func filesWithoutACLCostNoOperation() async throws {
    let model = ModelFileSystem()
    let owner = Caller(user: 1, group: 1, needsCheck: false)
    let names = (0..<50).map { "file-\($0)" }
    for name in names {
      _ = try await model.create(NewNode(.file, mode: 0o640), as: ByteBuffer(name), in: .root, as: owner)
    }
    let counts = LockedValue<[InterceptedFileSystem.Operation: Int]>([:])
    let counted = InterceptedFileSystem(model) { operation in
      counts.withLock { $0[operation, default: 0] += 1 }
    }
    var options = MountOptions()
    options.attributeTimeout = .seconds(3600)
    options.entryTimeout = .seconds(3600)
    try await MountedDirectory.with(counted, options: options) { mounted in
      let paths = names.map { mounted.path($0) }
      let areOpened = try await blocking { paths.allSatisfy { close(open($0, O_RDONLY)) == 0 } }
      #expect(areOpened)
    }
    let operations = counts.withLock { $0 }
    #expect(operations[.open] == names.count && operations[.extendedAttribute] == nil)
    // The root directory needs a few, as do the files that are opened while the mount begins to watch for changes.
    #expect(operations[.attributes, default: 0] < 10)
  }
}
