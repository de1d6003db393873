import Glibc
import Node
import Operations
import Runtime

/// A line chart of some of the node's series, drawn as SVG.
struct Chart {
  typealias Report = MonitoringOperations.SeriesReport

  enum Unit {
    case count, rate, seconds, bytes, byteRate, share

    func text(_ value: Double?) -> Markup {
      guard let value else { return "\(rate: nil)" }
      let whole = Int(exactly: value.rounded())
      switch self {
      case .count: return "\(number: whole)"
      case .rate: return "\(rate: value)/s"
      case .seconds where value >= 1: return "\(rate: value) s"
      case .seconds: return "\(value * 1000) ms"
      case .bytes: return "\(bytes: whole)"
      case .byteRate: return "\(bytes: whole)/s"
      case .share: return "\(rate: value * 100) %"
      }
    }

    /// The top of the axis: a round number at or above `maximum`, whose half is round too.
    fileprivate func ceiling(of maximum: Double) -> Double {
      if self == .bytes || self == .byteRate { return exp2(log2(max(maximum, 1024)).rounded(.up)) }
      let value = max(maximum, self == .seconds ? 0.001 : self == .share ? 0.02 : 2)
      let power = pow(10, log10(value).rounded(.down))
      let factors: [Double] = [1, 2, 4, 6, 8]
      return power * (factors.first { $0 * power >= value } ?? 10)
    }
  }

  struct Line {
    let series, label: String
    let colour: Int

    func values(in report: Report) -> [Double?] { report.series.first { $0.name == series }?.values ?? [] }
  }

  let name, title, explanation: String
  let unit: Unit
  var lines: [Line]

  init(
    _ name: String, _ title: String, _ unit: Unit, _ lines: KeyValuePairs<String, String>,
    _ explanation: String
  ) {
    self.name = name
    self.title = title
    self.unit = unit
    self.explanation = explanation
    self.lines = lines.enumerated().map { Line(series: $1.key, label: $1.value, colour: $0 + 1) }
  }

  /// The outer SVG has no `viewBox`, so its text keeps its size at any width. Only the inner one is stretched.
  ///
  /// - Parameter span: the time that the report covers, in words.
  func markup(_ report: Report, span: String) -> Markup {
    let maximum = lines.flatMap { $0.values(in: report) }.compactMap(\.self).max()
    let top = unit.ceiling(of: maximum ?? 0)
    let width = max(1, (report.series.first?.values.count ?? 0) - 1)
    var legend = Markup()
    var axes = Markup()
    var paths = Markup()
    for line in lines {
      let values = line.values(in: report)
      let latest = values.suffix(2).compactMap(\.self).last
      legend +=
        "<span class='line-\(line.colour)'>\(line.label) <strong>\(unit.text(latest))</strong></span> "
      paths += "<g class='line-\(line.colour)'>\(Self.paths(values, top: top))</g>"
    }
    for percent in [0, 50, 100] {
      let label: Markup = percent == 100 ? "0" : unit.text(top * Double(100 - percent) / 100)
      axes +=
        "<line x2='100%' y1='\(percent)%' y2='\(percent)%'/><text x='-8' y='\(percent)%' dy='4' text-anchor='end'>\(label)</text>"
    }
    axes +=
      "<text y='100%' dy='18'>\(span) ago</text><text x='100%' y='100%' dy='18' text-anchor='end'>now</text>"
    for start in report.starts.suffix(20) {
      let steps = Double(start.seconds - report.start.seconds) / Double(report.stepSeconds)
      let x = min(100, 100 * steps / Double(width))
      axes += "<line class='start' x1='\(x)%' x2='\(x)%' y2='100%'/>"
      if start == report.starts.last { axes += "<text x='\(x)%' y='-4' text-anchor='middle'>start</text>" }
    }
    if maximum == nil { axes += "<text x='50%' y='30%' text-anchor='middle'>No samples yet</text>" }
    let summary: Markup = maximum == nil ? "no samples" : "at most \(unit.text(maximum))"
    return """
      <figure class='chart'><figcaption>\(legend)</figcaption><svg role='img' aria-label='\(title) over \(span): \(summary)'>\(axes)\
      <svg viewBox='0 0 \(width) 500' preserveAspectRatio='none'>\(paths)</svg></svg></figure>
      """
  }

  /// The line and the area below it. Both have gaps where samples are missing.
  private static func paths(_ values: [Double?], top: Double) -> Markup {
    var line = ""
    var area = ""
    for run in values.split(separator: nil) {
      let points = zip(run.indices, run.compactMap(\.self)).map { "\($0) \(Int(500 - 500 * $1 / top))" }
        .joined(separator: " ")
      // A segment of no length makes a single sample a dot.
      line += "M\(points)h0"
      area += "M\(run.startIndex) 500 \(points)V500z"
    }
    return "<path class='area' d='\(area)'/><path d='\(line)'/>"
  }
}
