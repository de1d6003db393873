import Disk
public import GRPC
import Glibc
public import Namespace

/// The status of failed calls, which has the errno as a trailer.
extension FileOperationError {
  /// The trailer with the errno as a decimal number.
  public static let trailer = "wormfs-errno"

  /// The node no longer knows whether it has executed a request with this number, and does not execute it now.
  public static let requestTooOld = FileOperationError(.invalid, "the request is too old to be repeated")

  /// The status that the API defines for the errno.
  public var status: GRPCStatus { GRPCStatus(Self.code(of: number), reason ?? number.description) }

  /// The error of a failed call.
  public init(_ status: GRPCStatus, trailers: GRPCMetadata) {
    let number = trailers.text(Self.trailer).flatMap { Int32($0) }.flatMap { $0 > 0 ? $0 : nil }
    self.init(ErrorNumber(rawValue: number ?? Self.number(for: status.code)), status.message)
  }

  private static func code(of number: ErrorNumber) -> GRPCCode {
    switch number.rawValue {
    case ENOENT, ENODATA: .notFound
    case EEXIST: .alreadyExists
    case EACCES, EPERM, EROFS: .permissionDenied
    case ENOTEMPTY, EISDIR, ENOTDIR, ELOOP, EMLINK, EBUSY, EXDEV, EBADF: .failedPrecondition
    case EINVAL, ENAMETOOLONG, EILSEQ: .invalidArgument
    case ERANGE, EOVERFLOW, ENXIO: .outOfRange
    case ENOSPC, EFBIG, EDQUOT, EMFILE, ENFILE, ENOMEM, ENOLCK: .resourceExhausted
    case EAGAIN, ESTALE, EDEADLK: .aborted
    case EIO: .dataLoss
    case ETIMEDOUT: .deadlineExceeded
    case EINTR: .cancelled
    case ENOSYS, EOPNOTSUPP: .unimplemented
    default: .unknown
    }
  }

  /// The errno for a status of the server itself, such as one for an invalid message.
  private static func number(for code: GRPCCode) -> Int32 {
    switch code {
    case .notFound: ENOENT
    case .alreadyExists: EEXIST
    case .permissionDenied, .unauthenticated: EACCES
    case .invalidArgument, .outOfRange, .failedPrecondition: EINVAL
    case .resourceExhausted, .aborted: EAGAIN
    case .deadlineExceeded: ETIMEDOUT
    case .cancelled: EINTR
    case .unimplemented: ENOSYS
    case .ok, .unknown, .internal, .unavailable, .dataLoss: EIO
    }
  }
}
