/// The chunks of a stripe or the shards of a volume as a row of cells: first the data, and then the parity.
struct ChunkRow {
  struct Cell {
    let label: String
    var isAvailable = true
  }

  static let legend: Markup = """
    <p class='chunk-row'><i>data</i> <i class='parity'>parity</i> <s>not available</s></p>
    """

  let cells: [Cell]
  let dataCount: Int

  var markup: Markup { "<span class='chunk-row'>\(elements)</span>" }

  /// A small decoration for cells without labels.
  var shape: Markup { "<span class='chunk-row' aria-hidden='true'>\(elements)</span>" }

  private var elements: [Markup] {
    cells.enumerated().map { index, cell in
      if !cell.isAvailable {
        return "<s>\(cell.label)<span class='hidden-label'> (not available)</span></s> "
      }
      return index < dataCount ? "<i>\(cell.label)</i> " : "<i class='parity'>\(cell.label)</i> "
    }
  }
}
