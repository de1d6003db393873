import Bangumi
import Core
import Testing

@Suite("Search index in memory") struct DocumentIndexTests {
  private static func index() throws -> DocumentIndex {
    var builder = DocumentIndexBuilder(.subjects)
    let documents = [
      #"{"id":1,"name":"コードギアス 反逆のルルーシュR2","aliases":["Code Geass 反叛的鲁路修R2"],"tag":["机战"],"score":8.2,"rank":21,"date":20080406,"type":2,"nsfw":false,"heat":5}"#,
      #"{"id":2,"name":"Lelouch","aliases":["反叛的鲁路修"],"tag":["机战","漫画"],"score":7,"rank":0,"type":1,"nsfw":false,"heat":9}"#,
      #"{"id":3,"name":"Cowboy Bebop","score":9,"rank":1,"date":19981023,"type":2,"nsfw":false,"heat":7}"#,
      #"{"id":4,"name":"反叛","score":1,"rank":99,"type":2,"nsfw":true,"heat":1}"#,
    ]
    for document in documents { try builder.add(ByteBuffer(document)) }
    return builder.finish()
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
    (query.offset, query.limit) = (offset, limit)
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
    (query.offset, query.limit) = (1, 2)
    #expect(index.search(query).ids == [1, 2])
    #expect(index.search(query).total == 4)
    query.offset = 9
    #expect(index.search(query).ids.isEmpty)
  }
}
