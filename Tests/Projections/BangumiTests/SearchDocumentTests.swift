import Bangumi
import Core
import Testing

@Suite("Documents of the search engine") struct SearchDocumentTests {
  private func text(_ document: ByteBuffer?) -> String? { document.flatMap { String(validating: $0) } }

  private static let subject: NamedRow = [
    "subject_id": "8", "subject_type_id": "2", "subject_name": "Code &amp; Geass", "subject_name_cn": "反叛",
    "subject_platform": "1", "subject_nsfw": "0", "subject_wish": "1", "subject_collect": "2",
    "subject_dropped": "4",
    "field_infobox": "{{Infobox\n|别名={\n[A]\n[k|B]\n}\n|别名=C\n}}", "field_meta_tags": "TV 原创",
    "field_tags":
      #"a:2:{i:0;a:2:{s:8:"tag_name";s:1:"x";s:6:"result";s:2:"23";}i:1;a:1:{s:8:"tag_name";N;}}"#,
    "field_date": "2008-04-06", "field_rate_8": "3", "field_rate_9": "1", "field_rank": "21",
  ]

  @Test func describesSubject() {
    #expect(
      text(SearchDocument.subject(Self.subject))
        == #"{"id":8,"tag":["x"],"meta_tag":["TV","原创"],"name":"Code & Geass","aliases":["反叛","A","B","C"],"date":20080406,"score":8.3,"rating_count":4,"page_rank":4,"heat":7,"rank":21,"platform":1,"type":2,"nsfw":false}"#
    )
  }

  @Test func leavesOutWhatIsEmpty() {
    let row = ["subject_id": "1", "subject_name": "a", "field_rank": "5", "field_date": "0000-00-00"]
    #expect(
      text(SearchDocument.subject(row))
        == #"{"id":1,"meta_tag":[""],"name":"a","score":0,"rating_count":0,"page_rank":0,"heat":0,"rank":0,"type":0,"nsfw":false}"#
    )
  }

  @Test(arguments: [("field_redirect", "9"), ("subject_ban", "1")])
  func hidesSubjects(_ column: String, _ value: String) {
    var row = Self.subject
    row[column] = value
    #expect(SearchDocument.subject(row) == nil)
  }

  @Test(
    arguments: [
      ("", nil), ("2008-01-20", "20080120"), ("2108-06-20", "21080620"), ("2108-06-0", nil),
      ("0000-00-00", nil),
      ("abcd-ef-gh", nil),
    ] as [(String, String?)])
  func readsDates(_ text: String, _ number: String?) {
    let document = self.text(SearchDocument.subject(["subject_id": "1", "field_date": text])) ?? ""
    #expect(document.contains("\"date\":") == (number != nil))
    if let number { #expect(document.contains("\"date\":\(number),")) }
  }

  @Test func describesCharactersAndPersons() {
    let infobox = "{{Infobox Crt\n|别名=C\n|简体中文名=A\n|中文名=B\n}}"
    #expect(
      text(
        SearchDocument.character([
          "crt_id": "1", "crt_name": "L", "crt_infobox": infobox, "crt_collects": "5",
        ]))
        == #"{"id":1,"name":"L","aliases":["A","B","C"],"comment":0,"collect":5,"nsfw":false}"#)
    #expect(
      text(
        SearchDocument.person([
          "prsn_id": "3", "prsn_name": "J", "prsn_infobox": "broken", "prsn_seiyu": "1", "prsn_actor": "1",
        ]))
        == #"{"id":3,"name":"J","comment":0,"collect":0,"career":["seiyu","actor"],"nsfw":false}"#)
    #expect(SearchDocument.person(["prsn_id": "3", "prsn_redirect": "4"]) == nil)
  }

  @Test func filtersSubjects() {
    #expect(
      Set(SearchIndex.subjects.filterableAttributes)
        == ["date", "meta_tag", "rating_count", "score", "rank", "type", "nsfw", "tag"])
  }
}
