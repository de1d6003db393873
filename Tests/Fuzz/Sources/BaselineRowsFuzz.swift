import Core
import Database

/// The rows of a baseline, divided between two records. Those that are accepted are written again as they were.
let baselineRowsFuzz = FuzzTarget(name: "baseline-rows") { bytes in
  let whole = ByteBuffer(Array(bytes))
  var decoder = RowDecoder(columns: 3)
  var rest = whole
  var written = ByteBuffer()
  guard let first = try? decoder.add(rest.split(whole.count / 2)), let second = try? decoder.add(rest) else {
    return
  }
  for row in first + second { RowEncoder.append(row, to: &written) }
  law(written == whole.slice(from: 0, count: written.count), "the rows were written otherwise")
  law(decoder.isWithinRow == (written.count < whole.count), "bytes were dropped")
}
