import Projections

/// The file `applied-N` of a read model. What is accepted is written again as it was.
let appliedRangeFuzz = FuzzTarget(name: "applied-range") { bytes in
  guard let range = AppliedRange(parsing: Array(bytes)) else { return }
  law(range.bytes == Array(bytes), "the range was written otherwise")
}
