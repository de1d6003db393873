import AdminGateway

/// The kind of a state. Each has its own shape as well as its own colour.
enum Tone: String, Sendable {
  case good, warning, bad, busy, off, info
}

enum ButtonStyle: String, Sendable {
  case plain, primary, danger, small
}

/// The parts of which pages are made. console.css has their looks.
extension Markup {
  // MARK: Arrangement

  static func panel(_ heading: String, _ body: Markup, note: Markup? = nil, actions: [Markup] = []) -> Markup
  {
    let note = note.map { note -> Markup in "<p>\(note)</p>" }
    return """
      <section class='panel'><header><div><h2>\(heading)</h2>\(note)</div>\(buttons(actions))</header>\
      <div class='stack'>\(body)</div></section>
      """
  }

  static func columns(_ parts: [Markup]) -> Markup {
    let columns = parts.filter { !$0.isEmpty }.map { part -> Markup in "<div class='stack'>\(part)</div>" }
    return "<div class='columns'>\(columns)</div>"
  }

  static func cards(_ parts: [Markup]) -> Markup { "<div class='cards'>\(parts)</div>" }

  static func facts(_ facts: [(String, Markup)]) -> Markup {
    let rows = facts.map { name, value -> Markup in "<dt>\(name)</dt><dd>\(value)</dd>" }
    return "<dl class='facts'>\(rows)</dl>"
  }

  static func details(_ summary: String, _ body: Markup) -> Markup {
    "<details><summary>\(summary)</summary><div class='stack'>\(body)</div></details>"
  }

  // MARK: Numbers

  static func tiles(_ tiles: [Markup]) -> Markup { "<div class='tiles'>\(tiles)</div>" }

  static func tile(
    _ name: String, _ value: Markup, note: Markup? = nil, link: Link? = nil, trend: [Double] = []
  ) -> Markup {
    let body: Markup =
      "<span>\(name)</span> <strong>\(value)</strong> <small>\(note)</small>\(sparkline(trend))"
    guard let link else { return "<div class='tile'>\(body)</div>" }
    return "<a class='tile' href='\(link)'>\(body)</a>"
  }

  private static func sparkline(_ values: [Double]) -> Markup {
    guard let top = values.max() else { return "" }
    // The tile keeps its height, so that nothing moves when the first values arrive.
    guard top > 0 else { return "<svg aria-hidden='true'></svg>" }
    let points = values.enumerated().map { index, value -> Markup in
      let height: Double = 20 - 19 * value / top
      return "\(index),\(height) "
    }
    let width = values.count - 1
    return """
      <svg viewBox='0 0 \(width) 22' preserveAspectRatio='none' aria-hidden='true'>\
      <polygon points='0,22 \(points)\(width),22'/><polyline points='\(points)'/></svg>
      """
  }

  static func meter(_ value: Double, of total: Double, label: String, tone: Tone = .info) -> Markup {
    let percent: Double = total > 0 ? 100 * value / total : 0
    return "<meter class='\(tone.rawValue)' max='100' value='\(percent)' aria-label='\(label)'></meter>"
  }

  // MARK: States

  static func state(_ tone: Tone, _ word: String) -> Markup {
    "<span class='state \(tone.rawValue)'>\(word)</span>"
  }

  static func tag(_ word: String) -> Markup { "<span class='tag'>\(word)</span>" }

  static func notice(_ tone: Tone, _ body: Markup) -> Markup {
    "<div class='notice \(tone.rawValue)'><div>\(body)</div></div>"
  }

  static func empty(_ title: String, _ text: Markup, action: Markup? = nil) -> Markup {
    """
    <div class='empty'>\(icon("layers"))<strong>\(title)</strong><div>\(text)</div>\
    \(buttons(action.map { [$0] } ?? []))</div>
    """
  }

  /// The place of a service that the configuration does not enable.
  static func off(_ text: Markup, key: String) -> Markup {
    empty(
      "This service is off",
      "<p>\(text)</p><p>To turn it on, set \(code(key)) in the configuration and restart the node.</p>")
  }

  static func problem(_ problem: Problem) -> Markup {
    var body = problem.detail.split(separator: "\n").map { line -> Markup in
      "<p><strong>\(prose: String(line))</strong></p>"
    }
    if let hint = problem.hint { body.append("<p>\(prose: hint)</p>") }
    let request = link(text(problem.requestID), to: Link("logs").with("request_id", problem.requestID))
    return notice(.bad, "\(body)<p><small>Code \(problem.code) · request \(request)</small></p>")
  }

  static func state(of job: Job) -> Markup {
    let tone: Tone =
      switch job.state {
      case .running: .busy
      case .succeeded: .good
      case .failed: .bad
      case .stopped: .off
      }
    return state(tone, job.state.rawValue)
  }

  static func progress(_ job: Job) -> Markup {
    guard job.state == .running, let step = job.progress else { return state(of: job) }
    let isBytes = step.unit == "bytes"
    func amount(_ count: Int?) -> Markup { isBytes ? "\(bytes: count)" : "\(number: count)" }
    var words = amount(step.done)
    var range = Markup()
    if let total = step.total, total > 0 {
      words += " of \(amount(total))"
      range = " value='\(step.done)' max='\(total)'"
    }
    if !isBytes { words += " \(step.unit)" }
    words += " · \(amount(Int(exactly: step.perSecond.rounded())))/s"
    if let seconds = step.secondsLeft { words += " · \(duration: .seconds(seconds)) left" }
    return """
      <div class='progress'><progress aria-label='\(step.step)'\(range)></progress>\
      <small>\(step.step): \(words)</small></div>
      """
  }

  // MARK: Text and links

  static func code(_ text: String) -> Markup { "<code>\(text)</code>" }

  static func block(_ text: String) -> Markup {
    """
    <div class='block'><pre tabindex='0'><code>\(text)</code></pre>\
    <button type='button' class='button small needs-script' data-copy>Copy</button></div>
    """
  }

  static func link(_ body: Markup, to link: Link) -> Markup { "<a href='\(link)'>\(body)</a>" }

  static func button(_ label: String, to link: Link, style: ButtonStyle = .plain) -> Markup {
    "<a class='button \(style.rawValue)' href='\(link)'>\(label)</a>"
  }

  static func buttons(_ buttons: [Markup]) -> Markup {
    when(!buttons.isEmpty, "<div class='row'>\(buttons.joined(separator: " "))</div>")
  }

  /// A symbol of icons.svg.
  static func icon(_ name: String) -> Markup {
    "<svg class='icon' aria-hidden='true'><use href='\(Assets.icons)#\(name)'/></svg>"
  }
}

extension PageCall {
  /// Links to the parts of a page, each with the value of `parameter` and its label. The first is the default.
  func tabs(_ tabs: [(String, String)], parameter: String = "tab") -> Markup {
    let current = tabs.first { $0.0 == self[parameter] }?.0 ?? tabs.first?.0
    // The filter, order and cursor of one tab's list mean nothing to the next.
    let base = ["cursor", "order", "q"].reduce(link) { $0.with($1, nil) }
    let links = tabs.map { value, label -> Markup in
      let mark = Markup.when(value == current, " aria-current='true'")
      return "<a href='\(base.with(parameter, value))'\(mark)>\(label)</a>"
    }
    return "<nav class='tabs' aria-label='Choice of \(parameter)'>\(links.joined(separator: " "))</nav>"
  }

  /// A form that reloads this page with its fields as the query.
  func filters(_ fields: [Field], submit: String = "Search", keeping: [String] = ["tab"]) -> Markup {
    let kept = keeping.filter { self[$0] != nil }.map { Field.hidden($0) }
    let controls = (kept + fields).map { $0.markup(self[$0.name] ?? $0.value, form: "filter") }
    return """
      <form class='filters' action='\(link.withoutQuery)'>\(controls)<button class='button'>\(submit)</button></form>
      """
  }
}
