import Core
import FileService
import Namespace
import Testing

private let file = UUID.random()

private func stripe(_ text: String, version: UInt64, index: UInt64 = 0) -> Varve_Files_V1_Stripe {
  var stripe = Varve_Files_V1_Stripe()
  stripe.index = index
  stripe.version = version
  stripe.contentBytes = UInt64(text.utf8.count)
  stripe.checksum = CRC32.checksum(of: ByteBuffer(text).readable)
  return stripe
}

private func written(_ stripe: Varve_Files_V1_Stripe, merging base: Varve_Files_V1_Stripe? = nil)
  -> NamespaceEvent
{
  var event = Varve_Files_V1_ContentWritten()
  event.stripes = [stripe]
  event.replaced = base.map { [$0] } ?? []
  event.isMerge = base != nil
  return .written(event)
}

private func encoded(_ stripe: Varve_Files_V1_Stripe, from former: Varve_Files_V1_Stripe) -> NamespaceEvent {
  var event = Varve_Files_V1_StripesMoved()
  event.stripes = [stripe]
  event.replaced = [former]
  return .stripesMoved(event)
}

@Suite struct StripeLineageTests {
  private func content(
    of wanted: Varve_Files_V1_Stripe, after events: [NamespaceEvent], stored: [UInt64: String]
  ) async throws -> String? {
    var lineage = StripeLineage()
    for event in events { lineage.apply(event) }
    let found = try await lineage.content(of: FileStripe(stored: wanted), in: file) { _, stripe in
      stored[stripe.version].map { ByteBuffer($0) }
    }
    return found.flatMap { String(validating: $0) }
  }

  @Test(
    "A version that was encoded again has the content of its predecessor, and one that was written has not")
  func encoding() async throws {
    let versions = (1...3).map { stripe("content", version: $0) }
    let moved = [encoded(versions[1], from: versions[0]), encoded(versions[2], from: versions[1])]
    #expect(try await content(of: versions[2], after: moved, stored: [1: "content"]) == "content")
    let rewritten = [written(versions[1]), moved[1]]
    #expect(try await content(of: versions[2], after: rewritten, stored: [1: "content"]) == nil)
  }

  @Test("A merged stripe needs its base, and the last version of each patch") func merge() async throws {
    let base = stripe("old text", version: 1)
    let patches = (2...3).map { stripe("new", version: $0, index: StripeIndex.patch(ofBlock: 0, in: 0)) }
    let merged = stripe("new text", version: 4)
    let events = [written(base), written(patches[0]), written(patches[1]), written(merged, merging: base)]
    #expect(try await content(of: merged, after: events, stored: [1: "old text", 3: "new"]) == "new text")
    #expect(try await content(of: merged, after: events, stored: [1: "old text", 2: "new"]) == nil)
    // The history may have lost earlier patches together with the write of the base.
    #expect(
      try await content(of: merged, after: Array(events[1...]), stored: [1: "old text", 3: "new"]) == nil)
  }
}
