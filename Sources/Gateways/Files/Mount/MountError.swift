public import Runtime

/// An error of mounting a file system.
public enum MountError: Error, Hashable, Sendable {
  /// The directory cannot be used as a mount point.
  case unusableDirectory(String, SystemError)
  /// libfuse or the kernel refused; `reason` is what libfuse reported.
  case refused(directory: String, reason: String)
  case system(SystemError)
  case network(NetworkError)
  case invalidOption(String, expected: String)
}

extension MountError: CustomStringConvertible {
  public var description: String {
    switch self {
    case .unusableDirectory(let directory, let error): "cannot mount at \(directory): \(error)"
    case .refused(let directory, let reason): "cannot mount at \(directory): \(reason)"
    case .system(let error): "\(error)"
    case .network(let error): "\(error)"
    case .invalidOption(let option, let expected): "mount option \(option): expected \(expected)"
    }
  }
}
