import CFuse
import Glibc
import Observability
import Runtime

/// The messages of libfuse, which has one function for those of the whole process.
enum FuseMessages {
  private static let state = LockedValue<(logger: Logger, collected: [String]?)>((.disabled, nil))
  /// Held while messages are collected.
  private static let collection = LockedValue(())

  /// Runs `body` and returns the messages from it. Later ones go to `logger`.
  static func collect(for logger: Logger, _ body: () -> Void) -> [String] {
    collection.withLock { _ in
      fuse_set_log_func { _, format, arguments in
        guard let format, let arguments else { return }
        let text = String(unsafeUninitializedCapacity: 512) { target in
          let length = vsnprintf(target.baseAddress, target.count, format, arguments)
          return max(0, min(Int(length), target.count - 1))
        }
        FuseMessages.receive(text.last == "\n" ? String(text.dropLast()) : text)
      }
      state.withLock { $0 = (logger, []) }
      body()
      return state.withLock { state in state.collected.take() } ?? []
    }
  }

  private static func receive(_ text: String) {
    let logger = state.withLock { state -> Logger? in
      if state.collected == nil { return state.logger }
      state.collected?.append(text)
      return nil
    }
    logger?.warning("libfuse reports an error", ["message": .string(text)])
  }
}
