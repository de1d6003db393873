import Chunks
import FileService
import Testing

@Suite("Policies of directories") struct StoragePoliciesTests {
  @Test(
    "A file has the policy of its nearest ancestor, whatever its name begins with",
    arguments: [
      ("/videos/a/b", 2), ("/videos/\u{301}a", 2), ("/videos/\u{301}a/\u{301}b", 2), ("/videos2/a", 1),
      ("/\u{301}a", 1),
    ])
  func nearestAncestor(path: String, parityChunks: Int) throws {
    let policies = StoragePolicies(
      standard: try StripeCoding(dataChunks: 2, parityChunks: 1, stripeBytes: 4096),
      scopes: ["/videos": try StripeCoding(dataChunks: 2, parityChunks: 2, stripeBytes: 4096)])
    #expect(policies.coding(of: path).parityChunks == parityChunks)
  }
}
