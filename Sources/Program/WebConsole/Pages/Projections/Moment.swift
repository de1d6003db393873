import Core
import EventLog
import Node
import Operations
import Projections
import Runtime

/// A past moment in the address of a page: a time, or positions in the log.
struct Moment {
  /// The value for `_as_of` or `_since`.
  private(set) var parameter: String
  private(set) var label: Markup
  /// Set if the moment is the one just after an event.
  private var event: (position: ConsistencyToken, moment: HistoryOperations.EventMoment)?

  init(_ text: String, in projection: String, _ request: PageCall) async throws {
    parameter = text
    label = Timestamp(rfc3339: text).map { "\($0)" } ?? .text(text)
    guard let position = ConsistencyToken(text), position.next > .zero else { return }
    let moment = try await request.call(
      HistoryOperations.moment, HistoryOperations.MomentRequest(projection: projection, position: text))
    parameter = moment.after
    event = (position, moment)
    label = "\(time: moment.time), just after the event \(position.recordLink)"
  }

  /// Turns an age, a date, or a time as pages show it into RFC 3339, so that the address always shows the same. Other text is
  /// left for the API to judge.
  static func canonical(_ text: String, now: Timestamp) -> String {
    // Text that is no duration may still be a time.
    if let age = try? DurationFormat.read(text),
      let time = Timestamp(seconds: now.seconds - age.components.seconds, nanoseconds: 0)
    {
      return "\(time.description.prefix(19))Z"
    }
    let joined = text.split(separator: " ").joined(separator: "T")
    let completed = ["", "Z", ":00Z", "T00:00:00Z"].map { joined + $0 }
    return completed.first { Timestamp(rfc3339: $0) != nil } ?? text
  }

  /// The value for `_since` that shows the effects of the event alone.
  var beforeEvent: String? { event?.moment.before }

  /// The notice above a page that shows the past.
  func band(on link: Link) -> Markup {
    let link = link.with("cursor", nil)
    var buttons: [Markup] = []
    if let (position, moment) = event {
      func step(_ label: String, by distance: Int64) -> Markup {
        let other = ConsistencyToken(position.partition, next: LogOffset(position.next.value + distance))
        return .button(label, to: link.with("as_of", other.description), style: .small)
      }
      if position.next.value > 1 { buttons.append(step("Previous event", by: -1)) }
      if !moment.isLast { buttons.append(step("Next event", by: 1)) }
    }
    buttons.append(
      .button("Back to the present", to: link.with("as_of", nil).with("tab", nil), style: .small))
    return
      "<div class='row spread'><p>These are the tables as of <strong>\(label)</strong>.</p>\(Markup.buttons(buttons))</div>"
  }
}
