import CommandLine
package import Configuration
package import EventLog
package import Runtime

/// A start or end of reading in a partition.
package enum ReadBound: Hashable, Sendable {
  case beginning
  case end
  case offset(Int64)
  case time(Timestamp)
  case ago(Duration)

  package func start(now: Timestamp) -> ReadStart {
    switch self {
    case .beginning: .beginning
    case .end: .end
    case .offset(let offset): .offset(LogOffset(offset))
    case .time(let moment): .time(moment.milliseconds)
    case .ago(let duration): .time(Self.moment(duration, before: now))
    }
  }

  /// nil: unlimited.
  package func readEnd(now: Timestamp) -> ReadEnd? {
    switch self {
    case .beginning: .offset(.zero)
    case .end: nil
    case .offset(let offset): .offset(LogOffset(offset))
    case .time(let moment): .time(moment.milliseconds)
    case .ago(let duration): .time(Self.moment(duration, before: now))
    }
  }

  /// Parses a member of a request.
  init(_ text: String, member: String) throws {
    do { self = try ValueFormat.readBound.read(text) } catch {
      throw CommandFailure(.usage, "\(member) \(error.phrase): it takes \(ValueFormat.readBound.accepted)")
    }
  }

  /// The form in a request.
  package var text: String { ValueFormat.readBound.write(self) }

  private static func moment(_ duration: Duration, before now: Timestamp) -> Int64 {
    now.milliseconds - Int64(duration / .milliseconds(1))
  }
}

extension ValueFormat where Value == ReadBound {
  /// `1200`, `2026-03-01T12:00:00Z`, `15m`, `beginning`, `end`.
  package static var readBound: ValueFormat {
    ValueFormat(
      name: "position",
      accepted: "an offset, a time such as 2026-03-01T12:00:00Z, an age such as 15m, beginning, or end",
      placeholder: "POSITION",
      read: { text throws(ValueFormatError) in
        if text == "beginning" { return .beginning }
        if text == "end" { return .end }
        if text.utf8.allSatisfy({ (UInt8(ascii: "0")...UInt8(ascii: "9")).contains($0) }), !text.isEmpty {
          guard let offset = Int64(text) else { throw .outOfRange }
          return .offset(offset)
        }
        if text.contains("T") {
          guard let moment = Timestamp(rfc3339: text) else {
            throw .malformed("is not an RFC 3339 time")
          }
          return .time(moment)
        }
        return .ago(try DurationFormat.read(text))
      },
      write: { bound in
        switch bound {
        case .beginning: "beginning"
        case .end: "end"
        case .offset(let offset): String(offset)
        case .time(let moment): moment.description
        case .ago(let duration): DurationFormat.write(duration)
        }
      })
  }
}
