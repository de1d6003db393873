import Etcd
import Testing

/// A node is a letter, and its member's ID is that letter's code. Among the members, `b+` is a learner and `b?` one that has not
/// started. Among the nodes, `b!` lacks its data.
@Suite("etcd membership") struct MembershipTests {
  private static let steps: [(nodes: String, members: String, alive: String, step: String)] = [
    // Growing
    ("a", "a", "a", "nothing"),
    ("a b", "a", "ab", "nothing"),
    ("a b c", "a", "ab", "nothing"),
    ("a b! c!", "a", "abc", "add b"),
    ("a b! c!", "a b?", "abc", "nothing"),
    ("a b c!", "a b+", "abc", "promote b"),
    ("a b c", "a b", "abc", "add c"),
    ("a b c d", "a b c", "abcd", "nothing"),
    ("a b c d", "a", "acd", "add c"),
    ("a b c d e", "a b c", "abcde", "add d"),
    ("a b c d e f g", "a b c d e", "abcdefg", "nothing"),
    // Growth that cannot be completed
    ("a b c", "a b+", "ac", "remove b"),
    ("a b c", "a b+", "ab", "remove b"),
    ("a b c d", "a b?", "acd", "remove b"),
    ("a b c", "a b", "ab", "remove b"),
    // Voters that are down
    ("a b c d", "a b c", "abd", "nothing"),
    ("a b c", "a b", "ac", "nothing"),
    ("a b", "a b c", "a", "nothing"),
    // Removed nodes
    ("a b", "a b c", "ab", "remove c"),
    ("a b", "a b", "ab", "remove b"),
    ("a b", "a b c", "ac", "remove b"),
    ("a b d", "a b c", "acd", "add d"),
    ("a b d", "a b c", "abd", "remove c"),
    ("a b c", "a b c d e", "abcd", "remove e"),
    ("a b c d", "a b c d", "acd", "remove b"),
    ("a b c d", "a b c d", "abcd", "remove d"),
    ("a b c", "a b c d+", "abcd", "remove d"),
    ("b", "a", "ab", "add b"),
    ("b", "a b+", "ab", "promote b"),
    ("b", "a b", "ab", "remove a"),
    ("b", "a", "a", "nothing"),
    // Lost data
    ("a b! c", "a b c", "abc", "remove b"),
    ("a b! c", "a c", "abc", "add b"),
    ("a b! c", "a c b?", "abc", "nothing"),
    ("a b! c", "a c b+", "abc", "remove b"),
    ("a b! c", "a b c", "ab", "nothing"),
    ("a! b", "a", "ab", "nothing"),
  ]

  @Test func choosesTheNextStep() {
    for row in Self.steps {
      let nodes = row.nodes.split(separator: " ").map { word in
        EtcdMembership.Node(
          name: String(word.prefix(1)), peerURL: "https://\(word.prefix(1))", lacksData: word.last == "!")
      }
      let members = row.members.split(separator: " ").map { word in
        EtcdMember(
          id: UInt64(Array(word.utf8)[0]), name: word.last == "?" ? "" : String(word.prefix(1)),
          peerURL: "https://\(word.prefix(1))", isLearner: word.count == 2)
      }
      let membership = EtcdMembership(nodes: nodes, members: members, alive: Set(row.alive.map(String.init)))
      let step =
        switch membership.nextStep {
        case .addLearner(let node): "add \(node.name)"
        case .promote(let id): "promote \(Unicode.Scalar(UInt8(id)))"
        case .remove(let id): "remove \(Unicode.Scalar(UInt8(id)))"
        case .nothing: "nothing"
        }
      #expect(step == row.step, "\(row)")
    }
  }

  @Test func replacesTheMemberOfAnEarlierNodeAtTheSameAddress() {
    let nodes = ["a", "b", "c"].map { EtcdMembership.Node(name: $0, peerURL: "https://\($0)") }
    let members = zip(["a", "b", "earlier"], nodes).enumerated().map { id, pair in
      EtcdMember(id: UInt64(id), name: pair.0, peerURL: pair.1.peerURL, isLearner: false)
    }
    #expect(EtcdMembership(nodes: nodes, members: members, alive: ["a", "b", "c"]).nextStep == .remove(2))
  }
}
