import Configuration
import Foundation
import Testing

private struct SmallSection: ConfigurationSection {
  var port: UInt16 = 7070
  var token: Secret?
  var limit = ByteSize.mebibytes(64)
  static func declare(_ section: inout SectionDeclaration<Self>) {
    section.key("port", \.port, .integer(1...65535), "The port.")
    section.key("token", \.token, .secret(bytes: 8...64), "What callers present.")
    section.key("limit", \.limit, .byteSize(.kibibytes(1) ... .gibibytes(1)), "The largest | body.")
  }
}

private struct SmallVolume: ConfigurationSection {
  var path = ""
  static func declare(_ section: inout SectionDeclaration<Self>) {
    section.required("path", \.path, .directory, "Where it is.")
  }
}

private struct SmallConfiguration: ConfigurationSection {
  var name = ""
  var admin = SmallSection()
  var zone: String?
  var volumes: [SmallVolume] = []
  static func declare(_ section: inout SectionDeclaration<Self>) {
    section.required("name", \.name, .string(bytes: 1...32), "The \"name\".")
    section.section("admin", \.admin, "The admin page.")
    section.key("zone", \.zone, .string(), "Where it stands.")
    section.sections("volumes", \.volumes, count: 0...2, "A disk.")
    section.constraint("port 80 is for nodes called web", \.name, \.admin.port) {
      $0.admin.port != 80 || $0.name == "web"
    }
  }
}

@Suite("Printing the configuration") struct RenderingTests {
  private let schema = ConfigurationSchema(SmallConfiguration.self)

  private func loaded() throws -> LoadedConfiguration<SmallConfiguration> {
    let yaml = "name: \"a # b\"\nadmin:\n  token: secret token\nvolumes: [{ path: /one two }]\n"
    return try schema.load(
      file: ConfigurationFile(path: "varve.yaml", bytes: Array(yaml.utf8)),
      environment: ["VARVE_ADMIN_PORT": "9000"])
  }

  @Test func asLines() throws {
    let expected = """
      name = "a # b"                # file varve.yaml:1:7
      admin.port = 9000             # environment VARVE_ADMIN_PORT
      admin.token = (secret)        # file varve.yaml:3:10
      admin.limit = 64 MiB          # default
      zone = (not set)              # default
      volumes = [{path: /one two}]  # file varve.yaml:4:10

      """
    #expect(try loaded().text == expected)
  }

  @Test func asYAML() throws {
    let expected = """
      name: "a # b"  # file varve.yaml:1:7
      admin:
        port: 9000  # environment VARVE_ADMIN_PORT
        # token: (secret)  # file varve.yaml:3:10
        limit: 64 MiB  # default
      # zone: null  # default
      volumes: [{path: /one two}]  # file varve.yaml:4:10

      """
    #expect(try loaded().yaml == expected)
  }

  @Test func asJSON() throws {
    let expected = """
      [
        {"key": "name", "value": "a # b", "source": "file varve.yaml:1:7"},
        {"key": "admin.port", "value": 9000, "source": "environment VARVE_ADMIN_PORT"},
        {"key": "admin.token", "value": "(secret)", "source": "file varve.yaml:3:10"},
        {"key": "admin.limit", "value": "64 MiB", "source": "default"},
        {"key": "zone", "value": null, "source": "default"},
        {"key": "volumes", "value": [{"path": "/one two"}], "source": "file varve.yaml:4:10"}
      ]

      """
    #expect(try loaded().json == expected)
    _ = try JSONSerialization.jsonObject(with: Data(loaded().json.utf8))
  }

  @Test(
    arguments: [
      "plain", "two words", "true", "No", "null", "1", "1.5", "1e3", "0x1f", "-1", "+1", "a: b", "a:b", "a:",
      "a #b", "#a",
      "a, b", "[a", "{a}", "'q'", "\"q\"", "back\\slash", "~", "*x", "&x", "!x", "%x", "@x", "`x", "- a",
      "? a",
      "日本",
      "a ", " a", "2026-11-21", "12:30:45", "é\u{301}", "a\u{2028}b", "<<", "=", "/path", "1 MiB", "0", "...",
      "---",
    ] as [String])
  func yamlRoundTrips(name: String) throws {
    let first = try schema.load(flags: [ConfigurationFlag("--name", key: "name", value: name)])
    let file = ConfigurationFile(path: "again.yaml", bytes: Array(first.yaml.utf8))
    #expect(try schema.load(file: file).value.name == name)
    _ = try JSONSerialization.jsonObject(with: Data(first.json.utf8))
  }

  @Test func schemaAsText() {
    let expected = """
      name
          The "name".
          type: text; accepted: text of 1 to 32 bytes
          default: none, required
          environment: VARVE_NAME
      admin.port
          The port.
          type: integer; accepted: an integer from 1 to 65535
          default: 7070
          environment: VARVE_ADMIN_PORT
      admin.token
          What callers present.
          type: secret; accepted: text of 8 to 64 bytes
          default: not set
          environment: VARVE_ADMIN_TOKEN
          from a file: admin.token_file
      admin.limit
          The largest | body.
          type: size; accepted: a size from 1 KiB to 1 GiB, such as 64 MiB
          default: 64 MiB
          environment: VARVE_ADMIN_LIMIT
      zone
          Where it stands.
          type: text; accepted: text of 1 to 1024 bytes
          default: not set
          environment: VARVE_ZONE
      volumes
          A disk.
          type: list of sections; accepted: 0 to 2, each with the keys below
          default: []
          environment: VARVE_VOLUMES
      volumes[].path
          Where it is.
          type: directory; accepted: a path of a directory
          default: none, required
      name and admin.port
          port 80 is for nodes called web

      """
    #expect(schema.text == expected)
  }

  @Test func schemaAsMarkdown() {
    let heading =
      "| key | type | default | accepted | environment | meaning |\n| --- | --- | --- | --- | --- | --- |"
    let expected = """
      \(heading)
      | `name` | text | **required** | text of 1 to 32 bytes | `VARVE_NAME` | The "name". |
      | `zone` | text | not set | text of 1 to 1024 bytes | `VARVE_ZONE` | Where it stands. |
      | `volumes` | list of sections | `[]` | 0 to 2, each with the keys below | `VARVE_VOLUMES` | A disk. |

      ### `admin`

      The admin page.

      \(heading)
      | `admin.port` | integer | `7070` | an integer from 1 to 65535 | `VARVE_ADMIN_PORT` | The port. |
      | `admin.token` or `admin.token_file` | secret | not set | text of 8 to 64 bytes | `VARVE_ADMIN_TOKEN` | What callers present. |
      | `admin.limit` | size | `64 MiB` | a size from 1 KiB to 1 GiB, such as 64 MiB | `VARVE_ADMIN_LIMIT` | The largest \\| body. |

      ### `volumes[]`

      \(heading)
      | `volumes[].path` | directory | **required** | a path of a directory |  | Where it is. |

      ### Values that go together

      - `name`, `admin.port`: port 80 is for nodes called web

      """
    #expect(schema.markdown == expected)
  }

  @Test func schemaAsJSON() throws {
    let object = try #require(
      try JSONSerialization.jsonObject(with: Data(schema.json.utf8)) as? [String: Any])
    let keys = try #require(object["keys"] as? [[String: Any]])
    #expect(
      keys.map { $0["key"] as? String } == [
        "name", "admin.port", "admin.token", "admin.limit", "zone", "volumes", "volumes[].path",
      ])
    #expect(keys[0]["required"] as? Bool == true && keys[0]["default"] is NSNull)
    #expect(keys[0]["meaning"] as? String == "The \"name\".")
    #expect(keys[1]["default"] as? Int == 7070 && keys[1]["environment"] as? String == "VARVE_ADMIN_PORT")
    #expect(keys[2]["secret"] as? Bool == true)
    let sections = try #require(object["sections"] as? [[String: String]])
    #expect(sections == [["name": "admin", "meaning": "The admin page."]])
    let constraints = try #require(object["constraints"] as? [[String: Any]])
    #expect(constraints.first?["keys"] as? [String] == ["name", "admin.port"])
  }

  @Test func environmentPrefix() throws {
    let other = ConfigurationSchema(SmallConfiguration.self, environmentPrefix: "APP_")
    #expect(other.keys.first?.environment == "APP_NAME")
    #expect(try other.load(environment: ["APP_NAME": "x", "VARVE_NAME": "y"]).value.name == "x")
  }
}

@Suite("Declaring keys") struct DeclaringTests {
  private struct DuplicateKey: ConfigurationSection {
    var port = 1
    static func declare(_ section: inout SectionDeclaration<Self>) {
      section.key("port", \.port, .integer(1...2), "")
      section.key("port", \.port, .integer(1...2), "")
    }
  }

  private struct Ambiguous: ConfigurationSection {
    var inner = PortSection()
    var other = 1
    static func declare(_ section: inout SectionDeclaration<Self>) {
      section.section("server", \.inner, "")
      section.key("server_port", \.other, .integer(1...2), "")
    }
  }

  private struct PortSection: ConfigurationSection {
    var port = 1
    static func declare(_ section: inout SectionDeclaration<Self>) {
      section.key("port", \.port, .integer(1...2), "")
    }
  }

  private struct TwoSections: ConfigurationSection {
    var front = PortSection()
    var back = PortSection()
    init() { back.port = 2 }
    static func declare(_ section: inout SectionDeclaration<Self>) {
      section.section("front", \.front, "")
      section.section("back", \.back, "")
    }
  }

  @Test func defaultsAreThoseOfTheInstance() throws {
    let schema = ConfigurationSchema(TwoSections.self, environmentPrefix: "APP_")
    #expect(schema.markdown.contains("| `front.port` | integer | `1` |"))
    #expect(schema.markdown.contains("| `back.port` | integer | `2` |"))
    let loaded = try schema.load(environment: ["APP_FRONT_PORT": "2"])
    #expect(loaded.value.front.port == 2)
    #expect(loaded.text.contains("back.port = 2"))
    #expect(try schema.load(environment: [:]).value.back.port == 2)
  }

  private struct BadName: ConfigurationSection {
    var port = 1
    static func declare(_ section: inout SectionDeclaration<Self>) {
      section.key("Port", \.port, .integer(1...2), "")
    }
  }

  private struct Undeclared: ConfigurationSection {
    var first = 1
    var second = 2
    static func declare(_ section: inout SectionDeclaration<Self>) {
      section.key("first", \.first, .integer(1...2), "")
      section.constraint("", \.first, \.second) { _ in true }
    }
  }

  @Test func duplicateNameTraps() async {
    await #expect(processExitsWith: .failure) { _ = ConfigurationSchema(DuplicateKey.self) }
  }

  @Test func duplicateVariableTraps() async {
    await #expect(processExitsWith: .failure) { _ = ConfigurationSchema(Ambiguous.self) }
  }

  @Test func invalidNameTraps() async {
    await #expect(processExitsWith: .failure) { _ = ConfigurationSchema(BadName.self) }
  }

  @Test func constraintOnUndeclaredFieldTraps() async {
    await #expect(processExitsWith: .failure) { _ = ConfigurationSchema(Undeclared.self) }
  }
}
