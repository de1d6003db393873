import Core
import Testing

private enum Level: String, CaseIterable, Sendable { case debug, info, warning }
private enum Long: String, CaseIterable, Sendable { case everything, nothing, something }

/// The value read from `text` and written again, or `text` with the error's phrase.
private func read<Value>(_ format: ValueFormat<Value>, _ text: String) -> String {
  do {
    return format.write(try format.read(text))
  } catch {
    return "\(text) \(error.phrase)"
  }
}

@Suite struct ValueFormatTests {
  @Test(
    arguments: [
      ("1", "1"), ("+7", "7"), ("-0", "0"), ("0x1F", "31"), ("0o17", "15"), ("-0x10", "-16"), ("100", "100"),
      ("-100", "-100"), ("101", "101 is out of range"),
      ("99999999999999999999", "99999999999999999999 is out of range"),
      ("-99999999999999999999", "-99999999999999999999 is out of range"), ("", " is not an integer"),
      ("-", "- is not an integer"), ("--1", "--1 is not an integer"), ("1.0", "1.0 is not an integer"),
      ("1e2", "1e2 is not an integer"), ("0x", "0x is not an integer"), ("0o8", "0o8 is not an integer"),
      ("0X1", "0X1 is not an integer"), (" 1", " 1 is not an integer"), ("1_000", "1_000 is not an integer"),
      ("٣", "٣ is not an integer"), ("0x-1", "0x-1 is not an integer"),
      ("010", "010 starts with a zero: write the number without it, or 0o for octal"),
    ] as [(String, String)])
  func integers(text: String, result: String) {
    #expect(read(.integer(-100...100), text) == result)
  }

  @Test func integersRespectTypeRange() {
    #expect(read(ValueFormat<UInt8>.integer(0...255), "256") == "256 is out of range")
    #expect(read(ValueFormat<UInt8>.integer(0...255), "-1") == "-1 is out of range")
    #expect(read(ValueFormat<UInt64>.integer(0 ... .max), "18446744073709551615") == "18446744073709551615")
    #expect(
      read(ValueFormat<Int64>.integer(.min ... .max), "-9223372036854775808") == "-9223372036854775808")
  }

  @Test(
    arguments: [
      ("true", "true"), ("True", "true"), ("FALSE", "false"), ("yes", "yes is not a boolean: write true"),
      ("On", "On is not a boolean: write true"), ("no", "no is not a boolean: write false"),
      ("0", "0 is not a boolean: write false"), ("tRue", "tRue is not a boolean"), ("", " is not a boolean"),
    ] as [(String, String)])
  func booleans(text: String, result: String) {
    #expect(read(.bool, text) == result)
  }

  @Test(
    arguments: [
      ("0", "0.0"), ("0.5", "0.5"), ("1e-2", "0.01"), ("-1", "-1 is out of range"),
      ("1.01", "1.01 is out of range"),
      ("nan", "nan is not a number"), ("inf", "inf is not a number"), ("1e999", "1e999 is not a number"),
      ("0x1p-1", "0x1p-1 is not a number"), ("", " is not a number"), ("1 ", "1  is not a number"),
      (".", ". is not a number"),
    ] as [(String, String)])
  func numbers(text: String, result: String) {
    #expect(read(.number(0...1), text) == result)
  }

  @Test func sizesAndDurationsRespectRange() {
    let sizes = ValueFormat<ByteSize>.byteSize(.kibibytes(1) ... .mebibytes(1))
    #expect(sizes.accepted == "a size from 1 KiB to 1 MiB, such as 64 MiB")
    #expect(read(sizes, "1MiB") == "1 MiB")
    #expect(read(sizes, "1023") == "1023 is out of range")
    let durations = ValueFormat<Duration>.duration(.milliseconds(1) ... .seconds(60))
    #expect(durations.accepted == "a duration from 1ms to 1m, such as 250ms or 5m")
    #expect(read(durations, "60s") == "1m")
    #expect(read(durations, "61s") == "61s is out of range")
  }

  @Test func choicesSuggestNearest() {
    #expect(read(ValueFormat<Level>.choice, "info") == "info")
    #expect(read(ValueFormat<Level>.choice, "inof") == "inof is not known, did you mean info?")
    #expect(read(ValueFormat<Level>.choice, "Info") == "Info is not known, did you mean info?")
    #expect(read(ValueFormat<Level>.choice, "loud") == "loud is not known")
    #expect(ValueFormat<Level>.choice.accepted == "one of debug, info, warning")
    #expect(ValueFormat<Level>.choice.placeholder == "debug|info|warning")
    #expect(ValueFormat<Long>.choice.placeholder == "CHOICE")
  }

  @Test func strings() {
    let letters = ValueFormat<String>.string(bytes: 1...4, accepted: "up to 4 letters") {
      $0.allSatisfy(\.isLetter)
    }
    #expect(read(letters, "abc") == "abc")
    #expect(read(letters, "") == " is empty")
    #expect(read(letters, "abcde") == "abcde is not 1 to 4 bytes long")
    #expect(read(letters, "日本") == "日本 is not 1 to 4 bytes long")
    #expect(read(letters, "a1") == "a1 is not accepted")
    #expect(read(letters, "a\n") == "a\n has control characters")
  }

  @Test func paths() {
    #expect(read(.path, "/a b/c") == "/a b/c")
    #expect(read(.path, "") == " is empty")
    #expect(read(.path, "a\0b") == "a\0b has a zero byte")
    #expect(read(.path, "~/a") == "~/a starts with ~, which only a shell expands")
    #expect(read(.path, "~a") == "~a")
    let long = String(repeating: "a", count: 4096)
    #expect(read(.path, long) == "\(long) is longer than 4095 bytes")
  }

  @Test(
    arguments: [
      ("localhost:80", "localhost:80"), ("a.example-1.com:65535", "a.example-1.com:65535"),
      ("192.0.2.1:1", "192.0.2.1:1"),
      ("[::1]:443", "[::1]:443"), ("[2001:db8::1]:1", "[2001:db8::1]:1"), ("under_score:1", "under_score:1"),
      ("localhost", "localhost has no port"), ("", " has no port"),
      ("a:", "a: does not end in a port from 0 to 65535"),
      ("a:65536", "a:65536 does not end in a port from 0 to 65535"),
      ("a:-1", "a:-1 does not end in a port from 0 to 65535"),
      ("a:+1", "a:+1 does not end in a port from 0 to 65535"),
      ("a:1x", "a:1x does not end in a port from 0 to 65535"),
      ("a:0", "a:0 has port 0, which cannot be connected to"),
      (":80", ":80 has no valid host before its port"),
      ("256.0.0.1:80", "256.0.0.1:80 has no valid host before its port"),
      ("1.2.3:80", "1.2.3:80 has no valid host before its port"),
      ("-a:80", "-a:80 has no valid host before its port"),
      ("a..b:80", "a..b:80 has no valid host before its port"),
      ("a b:80", "a b:80 has no valid host before its port"),
      ("é:80", "é:80 has no valid host before its port"),
      ("::1:80", "::1:80 has an IPv6 address without brackets: write [address]:port"),
      ("[::g]:80", "[::g]:80 has no valid IPv6 address in its brackets"),
      ("[192.0.2.1]:80", "[192.0.2.1]:80 has no valid IPv6 address in its brackets"),
      ("[]:80", "[]:80 has no valid IPv6 address in its brackets"),
    ] as [(String, String)])
  func hostsAndPorts(text: String, result: String) {
    #expect(read(.hostPort, text) == result)
  }

  @Test func hostNameLengthIsLimited() {
    let label = String(repeating: "a", count: 63)
    #expect(read(.hostPort, "\(label):1") == "\(label):1")
    #expect(read(.hostPort, "a\(label):1") == "a\(label):1 has no valid host before its port")
    let long = [String](repeating: label, count: 4).joined(separator: ".")
    #expect(read(.hostPort, "\(long):1") == "\(long):1 has no valid host before its port")
  }

  @Test(
    arguments: [
      ("0.0.0.0:0", "0.0.0.0:0"), ("unix:/run/a.sock", "unix:/run/a.sock"),
      ("unix:a.sock", "unix:a.sock does not name a socket by its absolute path"),
      ("unix:", "unix: does not name a socket by its absolute path"),
      ("unix:/", "unix:/ does not name a socket by its absolute path"),
      ("unix:/a\0b", "unix:/a\0b does not name a socket by its absolute path"),
      ("*:80", "*:80 has no valid host before its port"),
    ] as [(String, String)])
  func listenAddresses(text: String, result: String) {
    #expect(read(.listenAddress, text) == result)
  }

  @Test func unixSocketPathLengthIsLimited() {
    let longest = "unix:/" + String(repeating: "a", count: 106)
    #expect(read(.listenAddress, longest) == longest)
    #expect(read(.listenAddress, longest + "a") == "\(longest)a has a socket path longer than 107 bytes")
  }

  @Test func secretsAreRedacted() throws {
    let format = ValueFormat<Secret>.secret(bytes: 2...8)
    let secret = try format.read("hunter2")
    #expect(secret.reveal() == "hunter2")
    var dumped = ""
    dump([secret], to: &dumped)
    for text in [
      format.write(secret), "\(secret)", String(reflecting: secret), String(describing: [secret]), dumped,
    ] {
      #expect(!text.contains("hunter2") && text.contains("(secret)"))
    }
    #expect(throws: ValueFormatError.malformed("is not 2 to 8 bytes long")) { try format.read("x") }
    #expect(throws: ValueFormatError.malformed("is empty")) { try format.read("") }
  }

}

@Suite struct QuotingTests {
  @Test(
    arguments: [
      ("", #""""#), ("plain", #""plain""#), ("a\"b\\c", #""a\"b\\c""#), ("\n\r\t", #""\n\r\t""#),
      ("\0\u{1B}", #""\u0000\u001b""#),
      ("\u{7F}\u{9B}", #""\u007f\u009b""#), ("\u{2028}\u{FEFF}", #""\u2028\ufeff""#), ("é日🙂", #""é日🙂""#),
      ("\r\n", #""\r\n""#),
    ] as [(String, String)])
  func escapesSpecialCharacters(text: String, quoted: String) {
    #expect(Quoting.quoted(text) == quoted)
  }
}

@Suite("Byte sizes") struct ByteSizeTests {
  @Test(
    arguments: [
      ("0", 0), ("512", 512), ("512 B", 512), ("64 MiB", 64 << 20), ("64MiB", 64 << 20), ("1.5 GiB", 3 << 29),
      ("1 kB", 1000), ("2.5 GB", 2_500_000_000), ("7 EiB", 7 << 60), ("9223372036854775807", Int.max),
      ("0.000000001 GB", 1), ("1 TiB", 1 << 40), ("1 PiB", 1 << 50),
    ] as [(String, Int)])
  func parses(text: String, bytes: Int) throws {
    #expect(try ByteSize(parsing: text).bytes == bytes)
  }

  @Test(
    arguments: [
      ("", "is not a size: write a number and a unit, such as 64 MiB"),
      ("MiB", "is not a size: write a number and a unit, such as 64 MiB"),
      ("-1", "is not a size: write a number and a unit, such as 64 MiB"),
      (" 1", "is not a size: write a number and a unit, such as 64 MiB"),
      ("1. MiB", "is not a size: write a number and a unit, such as 64 MiB"),
      ("1.0000000001 GB", "is not a size: write a number and a unit, such as 64 MiB"),
      ("99999999999999999999", "is not a size: write a number and a unit, such as 64 MiB"),
      ("1 ", "has no unit of size: use one of KiB, MiB, GiB, TiB, kB, MB, GB, TB"),
      ("1  MiB", "has no unit of size: use one of KiB, MiB, GiB, TiB, kB, MB, GB, TB"),
      ("1 MiB ", "has no unit of size: use one of KiB, MiB, GiB, TiB, kB, MB, GB, TB"),
      ("1 apples", "has no unit of size: use one of KiB, MiB, GiB, TiB, kB, MB, GB, TB"),
      ("64 mib", "has an unclear unit: write MiB"), ("64 M", "has an unclear unit: write MiB or MB"),
      ("64 mb", "has an unclear unit: write MB"), ("1 KB", "has an unclear unit: write kB"),
      ("8 EiB", "is not a whole number of bytes below 8 EiB"),
      ("0.5 B", "is not a whole number of bytes below 8 EiB"),
      ("18446744073709551615 EiB", "is not a whole number of bytes below 8 EiB"),
    ] as [(String, String)])
  func refusesInvalidText(text: String, phrase: String) {
    #expect(throws: ValueFormatError.malformed(phrase)) { try ByteSize(parsing: text) }
  }

  @Test(
    arguments: [
      (0, "0 B"), (1, "1 B"), (1000, "1 kB"), (1024, "1 KiB"), (1536, "1536 B"), (64 << 20, "64 MiB"),
      (1_500_000, "1500 kB"), (1 << 62, "4 EiB"), (Int.max, "9223372036854775807 B"),
    ] as [(Int, String)])
  func descriptionIsExact(bytes: Int, text: String) throws {
    #expect(ByteSize(bytes: bytes).description == text)
    #expect(try ByteSize(parsing: text).bytes == bytes)
  }

  @Test(
    arguments: [
      (0, "0 B"), (1023, "1023 B"), (1024, "1.00 KiB"), (10_239, "10.0 KiB"), (102_399, "100 KiB"),
      (1_048_575, "1.00 MiB"), (1_536_000_000, "1.43 GiB"), (Int.max, "8.00 EiB"), (1030, "1.01 KiB"),
    ] as [(Int, String)])
  func approximateHasThreeDigits(bytes: Int, text: String) {
    #expect(ByteSize(bytes: bytes).approximate == text)
  }
}

@Suite("Durations") struct DurationFormatTests {
  @Test(
    arguments: [
      ("0", Duration.zero), ("0s", .zero), ("250ms", .milliseconds(250)), ("1.5s", .milliseconds(1500)),
      ("5m", .seconds(300)), ("1h30m", .seconds(5400)), ("2d", .seconds(172_800)),
      ("10us", .microseconds(10)),
      ("10µs", .microseconds(10)), ("7ns", .nanoseconds(7)),
      ("1d2h3m4s5ms6us7ns", .nanoseconds(93_784_005_006_007)),
      ("9223372036854775807ns", DurationFormat.longest),
    ] as [(String, Duration)])
  func parses(text: String, duration: Duration) throws {
    #expect(try DurationFormat.read(text) == duration)
  }

  @Test(
    arguments: [
      ("", "is not a duration: write a number and a unit, such as 250ms or 5m"),
      ("ms", "is not a duration: write a number and a unit, such as 250ms or 5m"),
      ("-1s", "is not a duration: write a number and a unit, such as 250ms or 5m"),
      ("30", "has no unit of time: use one of d, h, m, s, ms, us, ns"),
      ("30 s", "has no unit of time: use one of d, h, m, s, ms, us, ns"),
      ("5min", "has no unit of time: use one of d, h, m, s, ms, us, ns"),
      ("1s 5ms", "has no unit of time: use one of d, h, m, s, ms, us, ns"),
      ("30m1h", "must have its units in order, largest first, each once"),
      ("1s1s", "must have its units in order, largest first, each once"),
      ("0.5ns", "is not a whole number of nanoseconds below 292 years"),
      ("999999d", "is not a whole number of nanoseconds below 292 years"),
      ("9223372036854775807ns", nil),
      ("100000d9999999h", "is not a whole number of nanoseconds below 292 years"),
    ] as [(String, String?)])
  func refusesInvalidText(text: String, phrase: String?) throws {
    guard let phrase else {
      _ = try DurationFormat.read(text)
      return
    }
    #expect(throws: ValueFormatError.malformed(phrase)) { try DurationFormat.read(text) }
  }

  @Test(
    arguments: [
      (Duration.zero, "0s"), (.milliseconds(250), "250ms"), (.milliseconds(1500), "1s500ms"),
      (.seconds(60), "1m"),
      (.seconds(5400), "1h30m"), (.seconds(90_061), "1d1h1m1s"), (.microseconds(1500), "1500us"),
      (.nanoseconds(1_000_000_001), "1s1ns"), (.seconds(-5), "0s"),
    ] as [(Duration, String)])
  func textRoundTrips(duration: Duration, text: String) throws {
    #expect(DurationFormat.write(duration) == text)
    #expect(try DurationFormat.read(text) == max(duration, .zero))
  }

  @Test(
    arguments: [
      (Duration.zero, "0s"), (.milliseconds(900), "0s"), (.seconds(9), "9s"), (.seconds(200), "3m20s"),
      (.seconds(180), "3m"), (.seconds(3600), "1h"), (.seconds(3661), "1h1m"), (.seconds(187_200), "2d4h"),
    ] as [(Duration, String)])
  func approximateKeepsLeadingUnits(duration: Duration, text: String) {
    #expect(DurationFormat.approximate(duration) == text)
  }
}

@Suite struct NameSuggestionsTests {
  @Test(
    arguments: [
      ("", "", 0), ("a", "", 1), ("", "ab", 2), ("serve", "serve", 0), ("srve", "serve", 1),
      ("sevre", "serve", 1),  // transposition
      ("kitten", "sitting", 3), ("ca", "abc", 3),  // restricted: no edit between swapped letters
      ("héllo", "hello", 1),
    ] as [(String, String, Int)])
  func distanceCountsEditsAndTranspositions(first: String, second: String, distance: Int) {
    #expect(NameSuggestions.distance(first, second) == distance)
    #expect(NameSuggestions.distance(second, first) == distance)
  }

  @Test(
    arguments: [
      ("srve", "serve"), ("sevre", "serve"), ("SERVE", "serve"), ("confg", "config"), ("cofnig", "config"),
      ("shwo", "show"), ("por", "port"),
    ] as [(String, String)])
  func suggestsSimilarNames(text: String, meant: String) {
    #expect(NameSuggestions.nearest(to: text, among: ["config", "serve", "show", "port", "id"]) == meant)
  }

  @Test(
    arguments: ["", "x", "xy", "ax", "quux", "service-account", String(repeating: "serve", count: 40)]
      as [String])
  func suggestsNothingForDissimilarNames(text: String) {
    #expect(NameSuggestions.nearest(to: text, among: ["config", "serve", "show", "port", "id"]) == nil)
  }

  @Test func prefersFirstOfEquallyNearNames() {
    #expect(NameSuggestions.nearest(to: "lost", among: ["list", "last"]) == "list")
    #expect(NameSuggestions.nearest(to: "list", among: ["list"]) == nil)
  }
}
