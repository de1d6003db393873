import ClusterSettings
import Testing

struct SettingsStateTests {
  @Test(arguments: [(["old", "new"], "1"), (["new", "silent"], "1"), (["new"], nil)])
  func gatewaysChangeASettingOnlyIfAllAgree(_ nodes: [String], _ expected: String?) {
    let members = Set(nodes)
    let old = SettingsReport(node: "old", values: ["key": "1"])
    let new = SettingsReport(node: "new", values: [:])
    let state = SettingsState().after(old, members: ["old"]).after(new, members: members)
    #expect(state.adoptingAgreement(with: new, members: members).inForce["key"] == expected)
  }

  @Test func theGatewaysThatRemainDoNotUndoAnEdit() {
    let reports = [("a", "1"), ("b", "1"), ("b", "2")].map { SettingsReport(node: $0, values: ["key": $1]) }
    let state = reports.reduce(SettingsState()) { $0.after($1, members: ["a", "b"]) }.after(
      reports[0], members: ["a"])
    #expect(state.adoptingAgreement(with: reports[0], members: ["a"]).inForce["key"] == "2")
  }

  /// A step `a=1` is a report of node a, and `a=` is one without the setting. `+` marks a joining node, `?` a partial report, and `!` a
  /// refusal. `-a` removes the node from the cluster, and `#` loses the record. A single node has no letter.
  @Test(arguments: [
    ("the first node decides", "a=1", "1"),
    ("another node changes nothing", "a=1 b=2 c=", "1"),
    ("a joining node sets no first limit", "a= b=1+ a= b=1", ""),
    ("a first edit counts on any node", "a= b=+ b=1 a=", "1"),
    ("an edit counts on any node", "a=1 b=1 b=2", "2"),
    ("a restart changes nothing", "a=1 b=1 b=2 a=1", "2"),
    ("removing a key is an edit", "a=1 b=1 b= a=1", ""),
    ("a replacement has another ID", "a=1 b=1 b=2 -b c=1", "2"),
    ("removing the edited node changes nothing", "a=1 b=1 b=2 -b a=1", "2"),
    ("a removed node joins as a new one", "a=1 b=1 -b a=1 b=2+", "1"),
    ("a recovered cluster keeps its settings", "a=1 -a b=2", "1"),
    ("a single node follows its files", "a=1 -a =2", "2"),
    ("an edit counts across the founding", "=1 - a=2 b=3", "2"),
    ("no limit outlasts a loss", "a=1 b=1 # a=1 b=1", ""),
    ("an edit counts after a loss", "a=1 # a=1 a=2", "2"),
    ("a refused edit changes nothing", "a=1 a=2!", "1"),
    ("a refused edit is proposed again", "a=1 a=2! a=2", "2"),
    ("taking back a refused edit is no edit", "a=1 b=1 b=2 a=3! a=1", "2"),
    ("a file that was missing for a while is no edit", "a=1? b=1? b=2? a=? a=1?", "2"),
  ])
  func aSettingChangesOnlyByAnEdit(_ name: String, _ steps: String, _ expected: String) {
    var state = SettingsState()
    var members = Set<String>()
    for step in steps.split(separator: " ") {
      let node = String(step.filter(\.isLetter))
      let value = String(step.filter(\.isNumber))
      if step == "#" {
        state = .lost
        continue
      }
      if step.first == "-" {
        members.remove(node)
        continue
      }
      members.insert(node)
      var report = SettingsReport(node: node, values: value.isEmpty ? [:] : ["key": value])
      report.isJoining = step.last == "+"
      report.isPartial = step.last == "?"
      state = state.after(report, members: members, refused: step.last == "!" ? ["key"] : [])
    }
    #expect(state.inForce["key", default: ""] == expected, "\(name)")
  }

  /// The steps are as above. An empty result means that the credential is withdrawn, and `?` that the cluster does not know it.
  @Test(arguments: [
    ("a removal counts for all nodes", "a=1 b=1 a= b=1", ""),
    ("a change counts for all nodes", "a=1 b=1 b=2 a=1", "2"),
    ("a node that never had it removes nothing", "a=1 b= b=", "1"),
    ("a node that does not read the files removes nothing", "a=1 b=1 b=?", "1"),
    ("a joining node does not bring it back", "a=1 b=1 a= c=1 b=", ""),
    ("a removal outlasts its node", "a=1 b=1 a= -a b=1", ""),
    ("a removal outlasts a recovery", "a=1 b=1 a= -a -b c=1", ""),
    ("adding it again is an edit", "a=1 b=1 a= a=1", "1"),
    ("a removal is remembered when no node has it", "a=1 b=1 a= b= c=1", ""),
    ("only its own node undoes a removal", "a=1 b=1 a= b= b= b=1", ""),
    ("other rights do not bring it back", "a=1 b=1 a= b=2", ""),
  ])
  func aCredentialEndsByAnEditOnAnyNode(_ name: String, _ steps: String, _ expected: String) {
    var state = SettingsState()
    var members = Set<String>()
    for step in steps.split(separator: " ") {
      let node = String(step.filter(\.isLetter))
      let value = String(step.filter(\.isNumber))
      if step.first == "-" {
        members.remove(node)
        continue
      }
      members.insert(node)
      var report = SettingsReport(node: node, values: value.isEmpty ? [:] : ["key": value])
      report.isPartial = step.last == "?"
      state = state.after(credentials: report, members: members)
    }
    #expect(state.inForce["key", default: "?"] == expected, "\(name)")
  }

  @Test func aNodeWithoutSettingsStoresNothing() {
    #expect(SettingsState().after(SettingsReport(node: "a", values: [:]), members: ["a"]) == SettingsState())
  }
}
