// librdkafka starts its threads with the functions of C11. ThreadSanitizer does not notice such a thread, and crashes on it. These
// functions replace those of the C library, and call the POSIX functions, which the sanitizer knows.
#if DEBUG
  import Glibc

  private let success: CInt = 0
  private let failure: CInt = 2

  @_cdecl("thrd_create")
  public func startC11Thread(
    _ thread: UnsafeMutablePointer<UInt>,
    _ body: @convention(c) @Sendable (UnsafeMutableRawPointer?) -> UnsafeMutableRawPointer?,
    _ argument: UnsafeMutableRawPointer?
  ) -> CInt {
    pthread_create(thread, nil, body, argument) == 0 ? success : failure
  }

  @_cdecl("thrd_join")
  public func joinC11Thread(_ thread: UInt, _ result: UnsafeMutablePointer<CInt>?) -> CInt {
    var returned: UnsafeMutableRawPointer?
    guard pthread_join(thread, &returned) == 0 else { return failure }
    result?.pointee = CInt(truncatingIfNeeded: Int(bitPattern: returned))
    return success
  }
#endif
