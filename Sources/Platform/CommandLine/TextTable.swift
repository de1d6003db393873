import Core

/// A text table. Columns fit their content; the widest are truncated on narrow terminals.
public struct TextTable: Sendable {
  public struct Column: Sendable {
    public let heading: String
    /// Aligns cells to the right.
    public let isTrailing: Bool

    public static func text(_ heading: String) -> Column { Column(heading: heading, isTrailing: false) }
    public static func number(_ heading: String) -> Column { Column(heading: heading, isTrailing: true) }
  }

  public let columns: [Column]
  private(set) var rows: [[String]] = []

  /// The minimum width of a truncated column.
  static let columnWidthMinimum = 8
  private static let gap = 2

  public init(_ columns: Column...) { self.init(columns) }

  public init(_ columns: [Column]) {
    precondition(!columns.isEmpty, "a table without columns")
    self.columns = columns
  }

  /// Adds a row with one cell per column; control characters are replaced.
  public mutating func append(_ cells: String...) { append(cells) }

  public mutating func append(_ cells: [String]) {
    precondition(cells.count == columns.count, "a row has a cell for each column")
    rows.append(cells.map(TerminalText.sanitized))
  }

  /// Renders the table.
  ///
  /// - Parameters:
  ///   - width: the terminal's columns; nil does not truncate, as for a pipe.
  ///   - hasColor: highlights headings.
  public func text(width: Int? = nil, hasColor: Bool = false) -> String {
    var widths = columns.indices.map { index in
      rows.reduce(TerminalText.width(columns[index].heading)) { max($0, TerminalText.width($1[index])) }
    }
    if let width {
      var excess = widths.reduce(0, +) + Self.gap * (widths.count - 1) - width
      while excess > 0, let widest = widths.indices.max(by: { widths[$0] < widths[$1] }),
        widths[widest] > Self.columnWidthMinimum
      {
        let second = widths.indices.filter { $0 != widest }.map { widths[$0] }.max() ?? 0
        let step = max(1, min(excess, widths[widest] - max(second, Self.columnWidthMinimum)))
        widths[widest] -= step
        excess -= step
      }
    }
    let heading = TextStyle.bold.applied(to: line(columns.map(\.heading), widths), isOn: hasColor)
    return ([heading] + rows.map { line($0, widths) }).map { $0 + "\n" }.joined()
  }

  private func line(_ cells: [String], _ widths: [Int]) -> String {
    var line = ""
    for (index, cell) in cells.enumerated() {
      let text = TerminalText.truncated(cell, to: widths[index])
      let padding = String(repeating: " ", count: widths[index] - TerminalText.width(text))
      let isLast = index == cells.count - 1
      line += columns[index].isTrailing ? padding + text : isLast ? text : text + padding
      if !isLast { line += String(repeating: " ", count: Self.gap) }
    }
    return line
  }
}
