import AdminGateway
import CommandLine
import Node
import Operations
import Runtime

enum ChartsPage {
  static let section = Section(.charts, routes: [.page("/charts", list), .page("/charts/{chart}", show)])

  private static let spans: [(name: String, label: String, seconds: Int, step: Int)] = [
    ("15m", "15 minutes", 900, 10), ("2h", "2 hours", 7200, 60), ("2d", "2 days", 172_800, 1200),
  ]

  private static let charts: [Chart] = [
    Chart(
      "records", "Records", .rate, ["appends": "appended", "deliveries": "delivered"],
      "Records that are appended to the log, and delivered to its subscribers."),
    Chart(
      "append-time", "Append time", .seconds, ["append_p50": "median", "append_p99": "p99"],
      "The time from an append until its records are durable."),
    Chart(
      "sync-time", "Disk sync time", .seconds, ["sync_p50": "median", "sync_p99": "p99"],
      "The time that the disk takes to sync a segment of the log."),
    Chart(
      "bytes", "Log traffic", .byteRate, ["bytes_in": "in", "bytes_out": "out"],
      "Bytes that are appended to the log, and delivered to its subscribers."),
    Chart(
      "lag", "Lag", .count, ["projection_lag": "projections", "follower_lag": "followers"],
      "The events that the slowest projection lacks and, on a leader, the slowest follower."),
    Chart(
      "requests", "HTTP requests", .rate,
      ["requests_2xx": "2xx", "requests_4xx": "4xx", "requests_5xx": "5xx"],
      "Requests to all HTTP ports by their status, including those of the console."),
    Chart(
      "connections", "Connections", .count, ["connections": "open"],
      "Connections to all ports except the admin port."),
    Chart(
      "loops", "Event loops", .share, ["loops_busy": "busy"],
      "The average share of time in which the event loops work."),
    Chart("cpu", "CPU", .share, ["cpu": "of one core"], "The CPU time of the process."),
    Chart("memory", "Memory", .bytes, ["memory_bytes": "resident"], "The resident memory of the process."),
    Chart(
      "descriptors", "File descriptors", .count, ["descriptors": "open"],
      "The open files and sockets of the process."),
    Chart(
      "space", "Free space", .bytes, ["free_bytes": "data directory"],
      "The free space of the data directory's file system."),
  ]

  private static func samples(of charts: [Chart], _ request: PageCall) async throws -> (
    Chart.Report, span: String
  ) {
    let span = spans.first { $0.name == request["span"] } ?? spans[0]
    let query = MonitoringOperations.SeriesQuery(
      names: charts.flatMap(\.lines).map(\.series), spanSeconds: span.seconds, stepSeconds: span.step)
    return (try await request.call(MonitoringOperations.series, query), span.label)
  }

  private static func view(_ title: String, _ summary: Markup, _ request: PageCall) async throws -> View {
    var view = View(title, summary: summary)
    view.refreshSeconds = 10
    view.body = request.tabs(spans.map { ($0.name, $0.label) }, parameter: "span")
    view.body += try await NodeChoice(request).links(offersAll: false)
    return view
  }

  private static func list(_ request: PageCall) async throws -> View {
    let (report, span) = try await samples(of: charts, request)
    var view = try await view(
      "Charts",
      "The node \(report.node) samples its metrics every 10 seconds. Open a chart for its numbers and its PromQL.",
      request)
    let cards = charts.map { chart -> Markup in
      let link = Link("charts", chart.name).with("span", request["span"]).with("on", request.node)
      return
        "<section class='card'><h2><a href='\(link)'>\(chart.title)</a></h2>\(chart.markup(report, span: span))</section>"
    }
    view.body += .cards(cards)
    return view
  }

  private static func show(_ request: PageCall) async throws -> View {
    guard var chart = charts.first(where: { $0.name == request["chart"] }) else {
      throw CommandFailure.notFound("there is no such chart")
    }
    var view = try await view(chart.title, .text(chart.explanation), request)
    if chart.lines.count > 1 {
      let choices = [("", "all")] + chart.lines.map { ($0.series, $0.label) }
      view.body += request.filters(
        [.choice("series", "Series", choices)], submit: "Show", keeping: ["span", "on"])
    }
    if let line = chart.lines.first(where: { $0.series == request["series"] }) { chart.lines = [line] }
    let (report, span) = try await samples(of: [chart], request)
    view.body += "<div class='card tall'>\(chart.markup(report, span: span))</div>"
    view.body += .columns([
      .panel("Numbers", numbers(of: chart, report)),
      .panel(
        "PromQL", report.series.map { Markup.block($0.promql) }.joined(),
        note: "Prometheus keeps a longer history from <code>/metrics</code>."),
    ])
    return view
  }

  private static func numbers(of chart: Chart, _ report: Chart.Report) -> Markup {
    var table = Table<Int>(chart.title)
    table.column("Time") {
      "\(time: Timestamp(seconds: report.start.seconds + Int64($0 * report.stepSeconds), nanoseconds: 0))"
    }
    let columns = chart.lines.map { $0.values(in: report) }
    for (line, values) in zip(chart.lines, columns) {
      table.column(line.label, style: .number) { chart.unit.text(values[$0]) }
    }
    table.empty = .empty("No samples yet", "The node takes one every 10 seconds.")
    return table.markup(columns[0].indices.reversed().filter { step in columns.contains { $0[step] != nil } })
  }
}
