import FilesTestKit
import Glibc
import Mount
import Runtime
import TestKit
import Testing

/// Locks that belong to an open file. close(2) does not wait for their release, and the kernel names their owner by an address that
/// the next open file gets.
@Suite(.enabled(if: MountedDirectory.isPossible, MountedDirectory.reason)) struct LockTests {
  enum Kind: CaseIterable {
    case wholeFile, openFileDescription

    /// Returns the errno.
    func lock(_ descriptor: Int32) -> Int32 {
      if self == .wholeFile { return error(of: flock(descriptor, LOCK_EX | LOCK_NB)) }
      var lock = flock(l_type: Int16(F_WRLCK), l_whence: 0, l_start: 0, l_len: 0, l_pid: 0)
      // F_OFD_SETLK
      return error(of: fcntl(descriptor, 37, &lock))
    }
  }

  @Test(arguments: Kind.allCases)
  func aLateReleaseLeavesTheNextLock(_ kind: Kind) async throws {
    let model = ModelFileSystem()
    let closed = ThreadSemaphore()
    model.hook.withLock {
      $0 = { step in
        if step == .close { closed.signal() }
        guard step == .unlock else { return }
        // lint:allow-sleep: a slow release gives the next lock time to overtake it
        do throws(CancellationError) { try await SystemTime().sleep(for: .milliseconds(30)) } catch { return }
      }
    }
    try await MountedDirectory.with(model) { mounted in
      let results = try await blocking { [path = mounted.path("file")] in
        let flags = O_CREAT | O_RDWR | O_CLOEXEC
        let rival = open(path, flags, 0o600)
        defer { close(rival) }
        var holder = open(path, flags, 0o600)
        defer { close(holder) }
        return [kind.lock(holder)]
          + (0..<5).flatMap { _ in
            close(holder)
            holder = open(path, flags, 0o600)
            let granted = kind.lock(holder)
            closed.wait()
            // A child process that another test starts has the old descriptor for a moment.
            return [granted == EAGAIN ? kind.lock(holder) : granted, kind.lock(rival)]
          }
      }
      #expect(results == [0] + (0..<5).flatMap { _ in [0, EAGAIN] })
    }
  }

  @Test func theLockOfAClosedFileIsNotReported() async throws {
    let model = ModelFileSystem()
    let releasing = ThreadSemaphore()
    model.hook.withLock {
      $0 = { step in
        guard step == .unlock else { return }
        releasing.signal()
        // lint:allow-sleep: a slow release gives the test for the lock time to overtake it
        do throws(CancellationError) { try await SystemTime().sleep(for: .milliseconds(100)) } catch {
          return
        }
      }
    }
    try await MountedDirectory.with(model) { mounted in
      let reported = try await blocking { [path = mounted.path("file")] in
        let flags = O_CREAT | O_RDWR | O_CLOEXEC
        let observer = open(path, flags, 0o600)
        let holder = open(path, flags, 0o600)
        defer { close(observer) }
        func reportedType() -> Int32 {
          var lock = flock(l_type: Int16(F_RDLCK), l_whence: 0, l_start: 0, l_len: 0, l_pid: 0)
          return fcntl(observer, F_GETLK, &lock) == 0 ? Int32(lock.l_type) : -1
        }
        let before = [Kind.openFileDescription.lock(holder), reportedType()]
        close(holder)
        releasing.wait()
        return before + [reportedType()]
      }
      #expect(reported == [0, F_WRLCK, F_UNLCK])
    }
  }
}
