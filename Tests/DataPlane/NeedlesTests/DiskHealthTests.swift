import Runtime
import TestKit
import Testing

@testable import Needles

/// The condition of a disk, as a table of probes.
@Suite struct DiskHealthTests {
  /// Records probes at an interval of ten seconds. `.` is fast, `s` slow, and `x` failed.
  ///
  /// - Returns: the condition after each probe; `F` is failing.
  private func conditions(
    _ probes: String, type: String = "", _ settings: DiskProbeSettings = DiskProbeSettings()
  ) -> String {
    let time = ManualTime()
    var health = DiskHealth()
    return String(
      probes.map { probe in
        let latency: Duration? =
          switch probe {
          case "x": nil
          case "t": settings.timeout
          case "s": .milliseconds(500)
          default: .milliseconds(60)
          }
        health.record(latency, at: time.monotonic, settings, diskType: type)
        time.advance(by: .seconds(10))
        return health.isFailing ? "F" : "."
      })
  }

  @Test(arguments: [
    // Ten probes are needed, however long that takes.
    ("xxxxxxxxxxx", ".........FF"), (".........x", ".........F"), (".........t", ".........F"),
    // A fifth of slow ones.
    (".........s", ".........."), ("........ss", ".........F"),
    // The last ten count: the failed one, and the slow ones, have to leave.
    (".........x.........", ".........FFFFFFFFFF"), (".........x..........", ".........FFFFFFFFFF."),
    ("........ss........", ".........FFFFFFFFF"), ("........ss.........", ".........FFFFFFFFF."),
  ]) func followsShareOfSlowAndFailedProbes(_ probes: String, expected: String) {
    #expect(conditions(probes) == expected)
  }

  @Test func latencyDependsOnDiskType() {
    let probes = String(repeating: ".", count: 10)
    #expect(conditions(probes, type: "nvme").hasSuffix("F"))
    #expect(
      !conditions(probes, type: "ssd").hasSuffix("F") && !conditions(probes, type: "tape").hasSuffix("F"))
  }

  @Test func longerWindowHasMoreProbes() {
    var settings = DiskProbeSettings()
    settings.window = .seconds(200)
    #expect(conditions(String(repeating: ".", count: 19) + "x", settings).hasSuffix("."))
    #expect(conditions(String(repeating: ".", count: 18) + "xx", settings).hasSuffix("F"))
  }
}
