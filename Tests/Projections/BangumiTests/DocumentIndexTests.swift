import Core
import TestKit
import Testing

@testable import Bangumi

@Suite("Search index in memory") struct DocumentIndexTests {
  private static func index() throws -> DocumentIndex {
    var index = DocumentIndex(.subjects)
    let documents = [
      #"{"id":1,"name":"コードギアス 反逆のルルーシュR2","aliases":["Code Geass 反叛的鲁路修R2"],"tag":["机战"],"score":8.2,"rank":21,"date":20080406,"type":2,"nsfw":false,"heat":5}"#,
      #"{"id":2,"name":"Lelouch","aliases":["反叛的鲁路修"],"tag":["机战","漫画"],"score":7,"rank":0,"type":1,"nsfw":false,"heat":9}"#,
      #"{"id":3,"name":"Cowboy Bebop","score":9,"rank":1,"date":19981023,"type":2,"nsfw":false,"heat":7}"#,
      #"{"id":4,"name":"反叛","score":1,"rank":99,"type":2,"nsfw":true,"heat":1}"#,
    ]
    for document in documents { try index.put(json: document) }
    return index
  }

  @Test(
    arguments: [
      ("反叛", [4, 2, 1]), ("ルルーシュ", [1]), ("鲁路修", [2, 1]), ("ＣＯＤＥ geass", [1]), ("cowboy", [3]),
      ("Cowbay", [3]), ("bebpo", []),
      ("beebop", [3]), ("ス", [1]), ("cowboy 无", [3]), ("无", []), ("code r2", [1]), ("", [1, 2, 3, 4]),
      ("' OR 1=1 --", []),
    ] as [(String, [Int64])])
  func finds(_ keyword: String, _ ids: [Int64]) throws {
    let result = try Self.index().search(DocumentIndex.Query(keyword))
    #expect(result.ids == ids)
    #expect(result.total == ids.count)
  }

  @Test(arguments: [(Int.max, 10, 0), (1, Int.max, 3), (Int.max, Int.max, 0), (1000, 20, 0)])
  func pagesAtTheEndsOfTheirRanges(_ offset: Int, _ limit: Int, _ count: Int) throws {
    var query = DocumentIndex.Query("")
    query.offset = offset
    query.limit = limit
    let result = try Self.index().search(query)
    #expect(result.ids.count == count && result.total == 4)
  }

  @Test(
    arguments: [
      ("lalouch", [2]), ("lelouh", [2]), ("xlelouch", [2]), ("xlelouchx", [2]), ("lellouuch", [2]),
      ("lalauch", []), ("xlalouchx", []),
    ] as [(String, [Int64])])
  func allowsOneTypingErrorAndTwoInLongWords(_ keyword: String, _ ids: [Int64]) throws {
    #expect(try Self.index().search(DocumentIndex.Query(keyword)).ids == ids)
  }

  @Test(arguments: ["tag", "meta_tag"], ["MADHOUSE", "Madhouse", "madhouse"])
  func filtersIgnoreCase(_ attribute: String, _ text: String) throws {
    var index = DocumentIndex(.subjects)
    try index.put(json: #"{"id":1,"\#(attribute)":["MADHOUSE"]}"#)
    try index.put(json: #"{"id":2,"\#(attribute)":["madhouse","TV"]}"#)
    try index.put(json: #"{"id":3,"\#(attribute)":["madhouses"]}"#)
    var query = DocumentIndex.Query("")
    query.conditions = [[.text(attribute: attribute, text)]]
    #expect(index.search(query).ids.sorted() == [1, 2])
  }

  @Test func filtersAndSorts() throws {
    let index = try Self.index()
    var query = DocumentIndex.Query("")
    query.conditions = [
      [.number(attribute: "nsfw", .equal, 0)],
      [.number(attribute: "type", .equal, 1), .number(attribute: "type", .equal, 2)],
    ]
    query.sort = ("heat", true)
    #expect(index.search(query).ids == [2, 3, 1])
    query.sort = ("date", false)
    #expect(index.search(query).ids == [3, 1, 2])
    query.conditions.append([.text(attribute: "tag", "机战")])
    #expect(index.search(query).ids == [1, 2])
    query.conditions.append([.number(attribute: "date", .greaterOrEqual, 20_080_406)])
    #expect(index.search(query).ids == [1])
    query.conditions = []
    query.offset = 1
    query.limit = 2
    #expect(index.search(query).ids == [1, 2])
    #expect(index.search(query).total == 4)
    query.offset = 9
    #expect(index.search(query).ids.isEmpty)
  }

  // MARK: Changes

  @Test func aRenamedDocumentIsFoundByItsNewNameOnly() throws {
    var index = try Self.index()
    try index.put(json: #"{"id":3,"name":"Champloo"}"#)
    #expect(index.search(DocumentIndex.Query("champloo")).ids == [3])
    #expect(index.search(DocumentIndex.Query("cowboy")).ids == [])
    #expect(index.count == 4)
  }

  @Test func aRemovedDocumentDoesNotHideThoseWithATypingError() throws {
    var index = try Self.index()
    try index.put(json: #"{"id":5,"name":"Cowbay"}"#)
    #expect(index.search(DocumentIndex.Query("cowbay")).ids == [5])
    index.remove(5)
    #expect(index.removedCount == 1)
    #expect(index.search(DocumentIndex.Query("cowbay")).ids == [3])
  }

  @Test func newNumbersTakeNoMemory() throws {
    var index = try Self.index()
    try index.put(json: #"{"id":3,"name":"Cowboy Bebop","heat":100}"#)
    var query = DocumentIndex.Query("")
    query.sort = ("heat", true)
    #expect(index.search(query).ids == [3, 2, 1, 4])
    #expect(index.removedCount == 0)
  }

  @Test(arguments: [1, 2] as [UInt64])
  func aChangedIndexRespondsLikeANewOne(seed: UInt64) throws {
    var random = SeededGenerator(seed: seed)
    let words = ["cowboy", "cowbay", "bebop", "反叛", "反逆のル", "geass", "x"]
    var index = DocumentIndex(.subjects)
    var documents = [Int64: String]()
    for step in 1...300 {
      func word() -> String { words[Int.random(in: words.indices, using: &random)] }
      let id = Int64.random(in: 1...30, using: &random)
      if Int.random(in: 0..<4, using: &random) == 0 {
        documents[id] = nil
        index.remove(id)
      } else {
        let json =
          #"{"id":\#(id),"name":"\#(word())","aliases":["\#(word())"],"tag":["\#(word())"],"heat":\#(step)}"#
        documents[id] = json
        try index.put(json: json)
      }
      #expect(index.removedCount <= index.count / 4 + 1)
      guard step % 25 == 0 else { continue }
      var fresh = DocumentIndex(.subjects)
      for json in documents.values { try fresh.put(json: json) }
      #expect(index.documentIDs == Set(documents.keys))
      for keyword in words + ["", "cowbey", "bebop geass"] {
        var query = DocumentIndex.Query(keyword)
        query.limit = 30
        #expect(index.search(query) == fresh.search(query), "\(keyword) at step \(step)")
        query.sort = ("heat", true)
        query.conditions = [[.text(attribute: "tag", word())]]
        #expect(index.search(query) == fresh.search(query), "\(keyword) with a tag at step \(step)")
      }
    }
  }
}

extension DocumentIndex {
  fileprivate mutating func put(json: String) throws {
    put(try IndexedDocument(ByteBuffer(json), in: .subjects))
  }
}

@Suite("Outdated documents") struct OutdatedDocumentsTests {
  @Test func editsComeFirstAndCountersTakeTurns() {
    var outdated = OutdatedDocuments()
    let counted = Set(Int64(100)..<200)
    for id in counted { outdated.add(id, isEdited: false) }
    outdated.add(1, isEdited: true)
    var seen = outdated.takeTurn()
    #expect(seen.contains(1) && seen.count == 1 + OutdatedDocuments.countedPerTurn)
    // Counters that change again wait for those that have not had their turn.
    for _ in 1..<counted.count / OutdatedDocuments.countedPerTurn {
      for id in counted { outdated.add(id, isEdited: false) }
      seen.formUnion(outdated.takeTurn())
    }
    #expect(seen == counted.union([1]))
  }

  @Test(arguments: [(true, OutdatedDocuments.editedMaximum), (false, OutdatedDocuments.countedMaximum)])
  func aScanReplacesTooManyIDs(isEdited: Bool, maximum: Int) {
    var outdated = OutdatedDocuments()
    for id in 1...Int64(maximum) { outdated.add(id, isEdited: isEdited) }
    let atTheLimit = outdated.takeScan()
    outdated.add(0, isEdited: isEdited)
    let beyond = outdated.takeScan()
    let again = outdated.takeScan()
    let ids = outdated.takeTurn()
    #expect(!atTheLimit && beyond && !again && ids.isEmpty)
  }
}
