import Bangumi
import Testing

@Suite("Texts and numbers of users") struct TextTests {
  @Test(
    arguments: [
      ("", 0), ("24m", 1440), ("1h89m1s", 8941), ("23:58", 1438), ("1:02:3", 3723), ("1:61:3", 0),
      ("1:6:300", 0), ("1.5h", 5400),
      ("24", 0), ("24分", 0), ("-1m", -60), ("+1m", 60), (":", 0), ("1::2", 0), ("m", 0), ("99999999999h", 0),
      ("1e9h", 0),
    ] as [(String, Int64)])
  func readsDurations(_ text: String, _ seconds: Int64) { #expect(EpisodeDuration.seconds(text) == seconds) }

  @Test(arguments: ["0123456789abcdEfg\t、\n 汉字", "a\r\nb", "😀👨‍👩‍👧", ""])
  func acceptsPrintableText(_ text: String) { #expect(UserText.isPrintable(text)) }

  @Test(arguments: ["\u{202c}", "a\u{202d}b", "\u{0}", "\u{1}", "\u{feff}", "\u{e000}", "\u{3000}", "\u{a0}"])
  func refusesInvisibleText(_ text: String) { #expect(!UserText.isPrintable(text)) }

  @Test(arguments: [("\u{d4e}<b>", "\u{d4e}&lt;b&gt;"), ("\"\u{301}", "&quot;\u{301}")])
  func escapesHTMLNextToCombiningCharacters(_ text: String, _ escaped: String) {
    #expect(HTMLText.escape(text) == escaped)
    #expect(HTMLText.unescape(escaped) == text)
  }

  @Test func normalizes() {
    #expect(UserText.compatible("ｱﾆﾒ①　x") == "アニメ1 x")
    #expect(Array(UserText.canonical("e\u{301}").unicodeScalars) == ["é"])
    #expect(UserText.compatible("") == "")
  }

  @Test func keepsTimesOfEpisodes() {
    var states = EpisodeStates(#"a:1:{i:1027;a:2:{s:3:"eid";s:4:"1027";s:4:"type";i:1;}}"#)
    #expect(states.json == #"{"1027":{"eid":"1027","type":1}}"#)
    states.set(2, of: 1027, at: 1_700_000_000)
    states.set(2, of: 1027, at: 1_800_000_000)
    #expect(states.json == #"{"1027":{"eid":"1027","type":2,"updated_at":{"2":1700000000}}}"#)
    #expect(states[1027]?.time == 1_700_000_000)
    states.set(0, of: 1027, at: 1)
    #expect(states.json == "{}")
    #expect(states.count == 0)
  }
}
