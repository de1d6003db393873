import Foundation
import TestKit
import Testing

@Suite("Manual pages") struct ManPageTests {
  @Test func everyCommandHasAPageThatGroffAccepts() throws {
    let folder = try TemporaryFolder()
    let directory = folder.path("man/man1")
    let process = try NodeProcess(["man", "--directory", directory])
    #expect(process.wait().ending == .exited(0))
    let files = try FileManager.default.contentsOfDirectory(atPath: directory)
    #expect(Set(files).isSuperset(of: ["varve.1", "varve-log.1", "varve-log-append.1", "varve-volume.1"]))
    for file in files {
      let page = try String(contentsOfFile: "\(directory)/\(file)", encoding: .utf8)
      #expect(page.hasPrefix(".TH \"VARVE") && page.contains("\n.SH NAME\nvarve"), "\(file)")
      #expect(page.utf8.allSatisfy { $0 < 0x80 }, "\(file)")
      let macros = Set(page.split(separator: "\n").filter { $0.hasPrefix(".") }.map { $0.prefix(3) })
      #expect(macros.isSubset(of: [".TH", ".SH", ".PP", ".TP", ".nf", ".fi"]), "\(file): \(macros)")
    }
    guard FileManager.default.isExecutableFile(atPath: "/usr/bin/groff") else { return }
    let warnings = try InteropProgram.run(
      "sh", ["-c", "groff -man -ww -Tutf8 -z \"$0\"/*.1 2>&1", directory])
    #expect(String(decoding: warnings, as: UTF8.self) == "")
  }

  @Test func onePageGoesToStandardOutput() throws {
    let (ending, page) = try NodeProcess(["man", "log", "append"]).wait()
    #expect(ending == .exited(0))
    #expect(page.contains("\nvarve\\-log\\-append \\- Append records to a topic\n"))
    #expect(page.contains("\\fB\\-\\-acks FILE\\fR"))
    #expect(try NodeProcess(["man", "volume"]).wait().output.contains("\\fB\\-readMode=proxy\\fR"))
    let unknown = try NodeProcess(["man", "log", "nonsense"])
    #expect(unknown.wait().ending == .exited(64))
    #expect(unknown.errorLines.contains { $0.contains("there is no command log nonsense") })
  }
}
