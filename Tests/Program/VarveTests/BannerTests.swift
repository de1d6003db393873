import CommandLine
import Disk
import Node
import Runtime
import Testing

@testable import Commands

@Suite("The banner of varve serve") struct BannerTests {
  private func gateway(_ name: String, _ port: UInt16?, isEncrypted: Bool = false) -> ListenerStatus {
    ListenerStatus(name).at(port.map { [.ip(.loopbackV4, port: $0)] } ?? [], isEncrypted: isEncrypted)
  }

  @Test func showsTheGatewaysAndCommands() {
    var grpc = gateway("grpc", nil)
    grpc.keyToEnable = "grpc.listen"
    let banner = Banner(
      data: FilePath("my data"), isNew: true,
      listeners: [
        gateway("admin", 7070), grpc, gateway("kafka", nil), gateway("sync", 5379, isEncrypted: true),
      ],
      program: ".build/varve")
    let console = Console(output: CapturedOutput(), errors: CapturedOutput())
    let lines = banner.text(for: console).split(separator: "\n").dropFirst()
    #expect(
      lines.joined(separator: "\n") == """
          data   my data (new)
          admin  http://127.0.0.1:7070/
          grpc   off (grpc.listen)
          kafka  not open
          sync   https://127.0.0.1:5379/
        Try in another terminal:
          .build/varve status --data 'my data'
          .build/varve log topic list --data 'my data'
          .build/varve projections list --data 'my data'
        Stop with Ctrl-C.
        """)
  }

  @Test func omitsTheDefaultDirectory() {
    let banner = Banner(data: FilePath("data"), isNew: false, listeners: [], program: "varve")
    #expect(banner.commands == ["varve status", "varve log topic list", "varve projections list"])
  }

  @Test(
    arguments: [
      ("/a/b/varve", "/a/b", "./varve"), ("/a/b/.build/varve", "/a/b", ".build/varve"),
      ("/a/b/varve", "/a/c/d", "../../b/varve"), ("/a/varve", "/a/b", "../varve"),
      ("/a/varve", "/", "a/varve"),
    ])
  func aRelativePathCanBeExecuted(file: String, directory: String, expected: String) {
    #expect(ProgramLocation.relativePath(to: file, from: directory) == expected)
  }
}
