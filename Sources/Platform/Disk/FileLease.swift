import Glibc

extension LocalFileSystem {
  /// `F_SETSIG` and `F_SETLEASE`, which Glibc declares only with `_GNU_SOURCE`.
  private static let setSignal: Int32 = 10
  private static let setLease: Int32 = 1024

  /// Runs `body` while no process has the file open. A process that opens the file meanwhile waits. Unlike a lock, this lease needs
  /// no help from that process, but the caller must own the file or be root. Throws `wouldBlock` if the file is open.
  public func withLease(on path: FilePath, _ body: () throws -> Void) throws {
    let descriptor = try attempt(.open, path) { _ throws(ErrorNumber) in
      let descriptor = Glibc.open(path.string, O_RDONLY | O_CLOEXEC)
      if descriptor < 0 { throw .last }
      return descriptor
    }
    defer { _ = Glibc.close(descriptor) }
    try attempt(.lock, path) { _ throws(ErrorNumber) in
      // The kernel announces a waiting process with SIGIO, which would end this one. SIGURG is ignored.
      guard fcntl(descriptor, Self.setSignal, SIGURG) == 0, fcntl(descriptor, Self.setLease, F_WRLCK) == 0
      else {
        throw .last
      }
    }
    try body()
  }
}
