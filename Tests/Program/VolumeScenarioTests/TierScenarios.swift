import Core
import Foundation
import GRPC
import TestKit
import Testing
import VolumeProtocol

/// Volumes with data on a remote storage that checks signatures.
@Suite struct TierScenarios {
  private static let names = ["1,0112345678", "1,0212345678", "1,0312345678"]

  @Test(arguments: Implementation.tested) func reportsErrors(_ implementation: Implementation) async throws {
    try await Scenario.with(implementation) { scenario in
      try await scenario.allocate(1, collection: "c")
      var there = VolumeServerPb_VolumeTierMoveDatToRemoteRequest()
      (there.volumeID, there.destinationBackendName) = (9, "definitely-missing-backend")
      var back = VolumeServerPb_VolumeTierMoveDatFromRemoteRequest()
      back.volumeID = 9
      await expectFailure("volume 9 not found") {
        _ = try await scenario.calls.volumeTierMoveDatToRemote(there).all()
      }
      await expectFailure("volume 9 not found") {
        _ = try await scenario.calls.volumeTierMoveDatFromRemote(back).all()
      }
      (there.volumeID, there.collection, back.volumeID, back.collection) = (1, "d", 1, "d")
      await expectFailure("unexpected input: d") {
        _ = try await scenario.calls.volumeTierMoveDatToRemote(there).all()
      }
      await expectFailure("unexpected input: d") {
        _ = try await scenario.calls.volumeTierMoveDatFromRemote(back).all()
      }
      (there.collection, back.collection) = ("c", "c")
      await expectFailure("destination definitely-missing-backend not found") {
        _ = try await scenario.calls.volumeTierMoveDatToRemote(there).all()
      }
      await expectFailure("already on local disk") {
        _ = try await scenario.calls.volumeTierMoveDatFromRemote(back).all()
      }
      try await scenario.setMaintenance(true)
      await expectFailure("maintenance mode") {
        _ = try await scenario.calls.volumeTierMoveDatToRemote(there).all()
      }
    }
  }

  @Test(arguments: Implementation.tested) func servesTieredVolumeAndMovesItBack(
    _ implementation: Implementation
  )
    async throws
  {
    let tier = try TierEnvironment()
    try await Scenario.with(implementation, configuration: tier.configuration.path) { scenario in
      try await scenario.fill(1, Self.names)
      let data = scenario.server.folder.path("data/1.dat")
      try await scenario.moveToRemote(1)
      #expect(!FileManager.default.fileExists(atPath: data))
      let object = try #require(
        try await scenario.calls.readVolumeFileStatus(.of(1)).volumeInfo.files.first)
      #expect(try tier.service.contents().objects == [object.key])
      #expect(object.backendType == "s3" && object.backendID == "default" && object.`extension` == ".dat")
      // A second move has no effect.
      try await scenario.moveToRemote(1)

      for isRestarted in [false, true] {
        if isRestarted {
          try scenario.server.stop()
          try scenario.server.start()
        }
        #expect(scenario.has(Self.names[0]) && scenario.has(Self.names[2]))
        let part = try scenario.server.sendRequest("GET", "/\(Self.names[0])", ["Range": "bytes=5-6"])
        #expect(part.status == 206 && part.text == "is")
        let head = try scenario.server.sendRequest("HEAD", "/\(Self.names[0])")
        #expect(head.status == 200 && head["content-length"] == "20")
      }
      #expect(try scenario.server.sendRequest("DELETE", "/\(Self.names[1])").status == 202)
      #expect(try scenario.server.sendRequest("GET", "/\(Self.names[1])").status == 404)
      #expect(try scenario.server.upload("/1,0912345678", "no").status == 500)

      try await scenario.moveFromRemote(1)
      #expect(FileManager.default.fileExists(atPath: data))
      #expect(try tier.service.contents().objects.isEmpty)
      _ = try await scenario.calls.volumeMarkWritable(.of(1))
      #expect(try scenario.server.upload("/1,0912345678", "this is 1,0912345678").status == 201)
      try scenario.server.stop()
      try scenario.server.start()
      #expect([Self.names[0], Self.names[2], "1,0912345678"].allSatisfy(scenario.has))
      #expect(try scenario.server.sendRequest("GET", "/\(Self.names[1])").status == 404)
    }
  }

  /// Without a key in the master's configuration, servers use the one of AWS's tools.
  @Test(arguments: Implementation.tested, [false, true]) func findsAccessKeyOfAWSTools(
    _ implementation: Implementation, isInFile: Bool
  ) async throws {
    let tier = try TierEnvironment(hasKey: false)
    let key = tier.service.key
    let file = tier.configuration.url("credentials")
    try Data("[default]\naws_access_key_id = \(key.id)\naws_secret_access_key = \(key.secret)\n".utf8).write(
      to: file)
    let environment =
      isInFile
      ? ["AWS_SHARED_CREDENTIALS_FILE": file.path]
      : ["AWS_ACCESS_KEY_ID": key.id, "AWS_SECRET_ACCESS_KEY": key.secret]
    try await Scenario.with(
      implementation, configuration: tier.configuration.path, environment: environment
    ) { scenario in
      try await scenario.fill(1, Self.names)
      try await scenario.moveToRemote(1)
      #expect(Self.names.allSatisfy(scenario.has))
    }
  }

  /// Volumes on such a storage would be unavailable.
  @Test func serverWithUnusableStorageDoesNotStart() async throws {
    try await ScenarioEnvironment.run { _ in
      let tier = try TierEnvironment(hasKey: false)
      let master = try SeaweedServer.master(configuration: tier.configuration.path)
      let folder = try TemporaryFolder()
      let server = try SeaweedServer.unready(
        "/usr/bin/env",
        [
          "-i", BuiltProgram.url("varve").path, "volume", "-ip=127.0.0.1", "-dir=\(folder.path)",
          "-master=\(master.address)",
        ])
      #expect(try server.wait() == 69)
      #expect(
        server.logText.contains("[storage.backend.s3.default] in master.toml: there is no access key"),
        "\(server.logText)")
    }
  }

  @Test(arguments: [false, true]) func eachImplementationServesVolumesMovedByOther(isSeaweedFirst: Bool)
    async throws
  {
    let tier = try TierEnvironment()
    let folder = try TemporaryFolder()
    let implementations: [Implementation] = isSeaweedFirst ? [.seaweed, .varve] : [.varve, .seaweed]
    for (index, implementation) in implementations.enumerated() {
      try await Scenario.with(
        implementation, flags: ["-dir=\(folder.path)"], configuration: tier.configuration.path
      ) {
        scenario in
        if index == 0 {
          try await scenario.fill(1, Self.names)
          try await scenario.moveToRemote(1)
          #expect(try scenario.server.sendRequest("DELETE", "/\(Self.names[1])").status == 202)
        }
        #expect(scenario.has(Self.names[0]) && scenario.has(Self.names[2]))
        #expect(try scenario.server.sendRequest("GET", "/\(Self.names[1])").status == 404)
        if index == 1 {
          #expect(try scenario.server.sendRequest("DELETE", "/\(Self.names[2])").status == 202)
          try await scenario.moveFromRemote(1)
          #expect(scenario.has(Self.names[0]))
          #expect(try scenario.server.sendRequest("GET", "/\(Self.names[2])").status == 404)
          #expect(try tier.service.contents().objects.isEmpty)
        }
        try scenario.server.stop()
      }
    }
  }

  @Test(arguments: Implementation.tested) func deletingVolumeRemovesObjectUnlessKept(
    _ implementation: Implementation
  ) async throws {
    let tier = try TierEnvironment()
    try await Scenario.with(implementation, configuration: tier.configuration.path) { scenario in
      for (volume, keeps) in [(1, true), (2, false)] as [(UInt32, Bool)] {
        try await scenario.fill(volume, ["\(volume),0112345678"])
        try await scenario.moveToRemote(volume)
        var deletion = VolumeServerPb_VolumeDeleteRequest.of(volume)
        deletion.keepRemoteData = keeps
        _ = try await scenario.calls.volumeDelete(deletion)
        #expect(try tier.service.contents().objects.count == 1)
      }
    }
  }

  /// Shells do this when they balance servers.
  @Test(arguments: Implementation.tested) func otherServerCopiesVolumeWithoutData(
    _ implementation: Implementation
  )
    async throws
  {
    let tier = try TierEnvironment()
    let other: Implementation = implementation == .varve ? .seaweed : .varve
    try await Scenario.with(implementation, other, configuration: tier.configuration.path) { scenario in
      try await scenario.fill(1, Self.names)
      try await scenario.moveToRemote(1)
      var copy = VolumeServerPb_VolumeCopyRequest.of(1)
      copy.sourceDataNode = "\(scenario.server.address).\(scenario.server.grpcPort)"
      _ = try await scenario.secondCalls.volumeCopy(copy).all()
      var deletion = VolumeServerPb_VolumeDeleteRequest.of(1)
      deletion.keepRemoteData = true
      _ = try await scenario.calls.volumeDelete(deletion)
      let destination = scenario.servers[1]
      #expect(!FileManager.default.fileExists(atPath: destination.folder.path("data/1.dat")))
      for name in Self.names { #expect(destination.get("/\(name)").hasSuffix("\r\n\r\nthis is \(name)")) }
      try await scenario.moveFromRemote(1, on: 1)
      for name in Self.names { #expect(destination.get("/\(name)").hasSuffix("\r\n\r\nthis is \(name)")) }
    }
  }

  @Test(arguments: Implementation.tested) func shellMovesVolumes(_ implementation: Implementation)
    async throws
  {
    // The remote storage is another SeaweedFS cluster.
    let tier = try TierEnvironment(.seaweed)
    try await Scenario.with(implementation, configuration: tier.configuration.path) { scenario in
      try await scenario.fill(1, Self.names)
      _ = try await scenario.calls.volumeMarkWritable(.of(1))
      let upload = try WeedProgram.shell(
        ["lock", "volume.tier.upload -dest=s3.default -volumeId=1 -collection=\"\"", "unlock"],
        master: scenario.master)
      #expect(!upload.contains("error"), "\(upload)")
      #expect(try tier.service.contents().objects.count == 1, "\(upload)")
      #expect(Self.names.allSatisfy(scenario.has))
      let download = try WeedProgram.shell(
        ["lock", "volume.tier.download -volumeId=1 -collection=\"\"", "unlock"], master: scenario.master)
      #expect(!download.contains("error"), "\(download)")
      #expect(try tier.service.contents().objects.isEmpty, "\(download)")
      #expect(Self.names.allSatisfy(scenario.has))
    }
  }

  @Test(arguments: [SIGKILL, SIGINT]) func interruptedMoveLeavesVolumeUnchanged(_ signal: Int32)
    async throws
  {
    let service = try ObjectService(.moto)
    let proxy = try StallingProxy(to: service.port, stallingAfter: 12 << 20)
    let tier = try TierEnvironment(service: service, port: proxy.port)
    try await Scenario.with(.varve, configuration: tier.configuration.path) { scenario in
      try await scenario.fill(1, Self.names)
      _ = try await scenario.calls.volumeMarkWritable(.of(1))
      let block = ByteBuffer((0..<(5 << 10)).map { _ in UInt8.random(in: 0...255) })
      var large = ByteBuffer()
      for _ in 0..<1024 { large.append(block) }
      for id in 10..<15 as Range<UInt64> { try await scenario.put(id, in: 1, large) }
      let before = try await scenario.file(".dat", of: 1)
      let move = Task { try await scenario.moveToRemote(1) }
      try proxy.waitUntilStalled()
      try scenario.server.stop(signal)
      await expectFailure("") { try await move.value }
      #expect(try service.contents().uploads.count == 1)
      try proxy.goOn()
      try scenario.server.start()
      // The volume is unchanged and writable, and the incomplete object is removed.
      #expect(Self.names.allSatisfy(scenario.has))
      #expect(try await scenario.file(".dat", of: 1) == before)
      #expect(try scenario.server.upload("/1,7712345678", "this is 1,7712345678").status == 201)
      let end = ContinuousClock.now + .seconds(Patience.seconds)
      while try !service.contents().uploads.isEmpty {
        try #require(ContinuousClock.now < end, "what was left of the upload is still there")
      }
      try await scenario.moveToRemote(1)
      #expect((Self.names + ["1,7712345678"]).allSatisfy(scenario.has))
    }
  }
}

/// An S3 service, and the configuration of a master that uses it as remote storage.
struct TierEnvironment {
  let service: ObjectService
  let configuration: TemporaryFolder

  /// - Parameters:
  ///   - port: the port for the service, if it is not its own.
  ///   - hasKey: false to leave the access key out of the configuration.
  init(
    _ maker: ObjectService.Maker = .moto, service: ObjectService? = nil, port: UInt16? = nil,
    hasKey: Bool = true
  ) throws {
    self.service = try service ?? ObjectService(maker)
    configuration = try TemporaryFolder()
    let text = """
      [storage.backend.s3.default]
      enabled = true
      aws_access_key_id = "\(hasKey ? self.service.key.id : "")"
      aws_secret_access_key = "\(hasKey ? self.service.key.secret : "")"
      region = "us-east-1"
      bucket = "volumes"
      endpoint = "http://127.0.0.1:\(port ?? self.service.port)"
      """
    try Data(text.utf8).write(to: configuration.url("master.toml"))
  }
}

extension Scenario {
  /// Moves a volume's data to the remote storage.
  func moveToRemote(_ volume: UInt32, keeping: Bool = false, on server: Int = 0) async throws {
    var request = VolumeServerPb_VolumeTierMoveDatToRemoteRequest()
    (request.volumeID, request.destinationBackendName, request.keepLocalDatFile) = (
      volume, "s3.default", keeping
    )
    _ = try await callers[server].volumeTierMoveDatToRemote(request).all()
  }

  /// Moves a volume's data back.
  func moveFromRemote(_ volume: UInt32, keeping: Bool = false, on server: Int = 0) async throws {
    var request = VolumeServerPb_VolumeTierMoveDatFromRemoteRequest()
    (request.volumeID, request.keepRemoteDatFile) = (volume, keeping)
    _ = try await callers[server].volumeTierMoveDatFromRemote(request).all()
  }

  /// Creates a volume with files, and marks it deletable only, as a volume must be before it is moved.
  func fill(_ volume: UInt32, _ names: [String]) async throws {
    try await allocate(volume)
    for name in names { #expect(try server.upload("/\(name)", "this is \(name)").status == 201) }
    var mark = VolumeServerPb_VolumeMarkReadonlyRequest.of(volume)
    mark.canDelete = true
    _ = try await calls.volumeMarkReadonly(mark)
  }

  /// True when the server has the file with its content.
  func has(_ name: String) -> Bool { server.get("/\(name)").hasSuffix("\r\n\r\nthis is \(name)") }
}
