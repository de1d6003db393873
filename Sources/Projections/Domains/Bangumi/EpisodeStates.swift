/// The states of a user's episodes of a subject, as the column `ep_stt_status` has them.
public struct EpisodeStates: Sendable {
  private struct State {
    let type: Int64
    /// The times of the changes to each type.
    var times: [Int64: Int64]
  }

  private var states: [Int64: State] = [:]

  /// - Parameter stored: in PHP's serialization or in JSON. Malformed text has no states.
  public init(_ stored: String) {
    guard case .array(let members)? = try? PHPValue(stored: stored) else { return }
    for member in members {
      guard case .integer(let id) = member.key, let type = member.value["type"]?.number else { continue }
      var times: [Int64: Int64] = [:]
      if case .array(let changes)? = member.value["updated_at"] {
        for change in changes {
          if case .integer(let type) = change.key { times[type] = change.value.number }
        }
      }
      states[id] = State(type: type, times: times)
    }
  }

  public var count: Int64 { Int64(states.count) }

  /// The type of an episode and the time at which it got it, or 0 for an unknown time. Nil without a state.
  public subscript(episode: Int64) -> (type: Int64, time: Int64)? {
    states[episode].map { ($0.type, $0.times[$0.type] ?? 0) }
  }

  /// - Parameter type: 0 removes the state.
  public mutating func set(_ type: Int64, of episode: Int64, at now: Int64) {
    if type == 0 {
      states[episode] = nil
    } else if states[episode]?.type != type {
      var times = states[episode]?.times ?? [:]
      times[type] = now
      states[episode] = State(type: type, times: times)
    }
  }

  public var json: String {
    let members = states.sorted { $0.key < $1.key }.map { id, state in
      let times = state.times.sorted { $0.key < $1.key }.map { "\"\($0.key)\":\($0.value)" }.joined(
        separator: ",")
      let suffix = times.isEmpty ? "" : ",\"updated_at\":{\(times)}"
      return "\"\(id)\":{\"eid\":\"\(id)\",\"type\":\(state.type)\(suffix)}"
    }
    return "{\(members.joined(separator: ","))}"
  }
}
