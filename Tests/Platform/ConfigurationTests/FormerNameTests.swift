import Configuration
import Testing

private struct RenamedVolume: ConfigurationSection {
  var weight = 1

  static func declare(_ section: inout SectionDeclaration<Self>) {
    section.key("weight", \.weight, .integer(0...100), "The share of writes.")
    section.formerName("share", of: \.weight)
  }
}

private struct RenamedTimeouts: ConfigurationSection {
  var response = Duration.seconds(10)
  var token: Secret?

  static func declare(_ section: inout SectionDeclaration<Self>) {
    section.key("response", \.response, .duration(.seconds(1) ... .seconds(60)), "The response timeout.")
    section.key("token", \.token, .secret(), "The token.")
    section.formerName("answer", of: \.response)
    section.formerName("password", of: \.token)
  }
}

private struct RenamedConfiguration: ConfigurationSection {
  var timeouts = RenamedTimeouts()
  var volumes: [RenamedVolume] = []

  static func declare(_ section: inout SectionDeclaration<Self>) {
    section.section("timeouts", \.timeouts, "Timeouts.")
    section.sections("volumes", \.volumes, count: 0...2, "A volume.")
  }
}

@Suite("Former names of keys") struct FormerNameTests {
  private let schema = ConfigurationSchema(RenamedConfiguration.self)

  private func load(
    _ yaml: String = "", environment: [String: String] = [:], flags: [ConfigurationFlag] = []
  ) throws(ConfigurationError) -> LoadedConfiguration<RenamedConfiguration> {
    try schema.load(
      file: ConfigurationFile(path: "varve.yaml", bytes: Array(yaml.utf8)), environment: environment,
      flags: flags, readSecret: { _ throws(ConfigurationError) in Array("secret".utf8) })
  }

  private func errors(_ yaml: String = "", flags: [ConfigurationFlag] = []) -> [String] {
    do {
      _ = try load(yaml, flags: flags)
      return []
    } catch {
      return error.lines
    }
  }

  @Test func setTheKeyFromEverySourceWithAWarning() throws {
    let file = try load("timeouts: { answer: 20s }")
    #expect(file.value.timeouts.response == .seconds(20))
    #expect(
      file.warnings.map(\.description) == [
        "varve.yaml:1:21: timeouts.answer: is deprecated: use timeouts.response"
      ])
    let environment = try load(environment: ["VARVE_TIMEOUTS_ANSWER": "30s"])
    #expect(environment.value.timeouts.response == .seconds(30))
    #expect(
      environment.warnings.map(\.description) == [
        "environment VARVE_TIMEOUTS_ANSWER: timeouts.answer: is deprecated: use timeouts.response"
      ])
    let flag = try load(flags: [ConfigurationFlag(setting: "timeouts.answer=40s")])
    #expect(flag.value.timeouts.response == .seconds(40))
    #expect(flag.warnings.count == 1)
    #expect(try load("timeouts: { response: 20s }").warnings.isEmpty)
  }

  @Test func holdForFilesOfSecretsAndForElementsOfLists() throws {
    let loaded = try load("timeouts: { password_file: p }\nvolumes: [{ share: 7 }]")
    #expect(loaded.value.timeouts.token?.reveal() == "secret")
    #expect(loaded.value.volumes.map(\.weight) == [7])
    #expect(
      loaded.warnings.map(\.reason).sorted() == [
        "is deprecated: use timeouts.token_file", "is deprecated: use weight",
      ])
  }

  @Test func mayStandBesideTheCurrentNameWithTheSameValueOnly() throws {
    #expect(try load("timeouts: { answer: 20s, response: 20s }").value.timeouts.response == .seconds(20))
    #expect(
      errors("timeouts: { response: 20s, answer: 30s }") == [
        "varve.yaml:1:36: timeouts.answer: and timeouts.response (file varve.yaml:1:23) exclude each other"
      ])
    let flags = ["timeouts.answer=1s", "timeouts.response=2s"].map { ConfigurationFlag(setting: $0) }
    #expect(
      errors(flags: flags) == [
        "flag --set timeouts.response: timeouts.response: and timeouts.answer (flag --set timeouts.answer) exclude each other"
      ])
  }

  @Test func areOverriddenByStrongerSources() throws {
    let loaded = try load("timeouts: { answer: 20s }", environment: ["VARVE_TIMEOUTS_RESPONSE": "30s"])
    #expect(loaded.value.timeouts.response == .seconds(30))
  }

  @Test func areNeitherSuggestedNorListed() {
    #expect(errors("timeouts: { anser: 20s }") == ["varve.yaml:1:13: timeouts.anser: no such key"])
    #expect(
      errors("timeouts: 1") == [
        "varve.yaml:1:11: timeouts: is a single value, not a section; accepted: a mapping of response, token, token_file"
      ])
    #expect(!schema.markdown.contains("answer"))
  }
}
