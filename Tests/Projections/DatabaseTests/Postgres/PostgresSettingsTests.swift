import Core
import Testing

@testable import Database

@Suite("PostgreSQL settings") struct PostgresSettingsTests {
  @Test(
    arguments: [
      ("postgres://u:secret@h:1234/d?sslmode=require", "postgres://u@h:1234/d"),
      ("postgresql://u:secret@h1:1,h2:2/d", "postgres://u@h1:1,h2:2/d"),
      ("host=h port=7 user=u password=secret dbname=d", "postgres://u@h:7/d"),
      ("host=h user=u password=secret port=5432", "postgres://u@h:5432/u"),
      ("hostaddr=127.0.0.1 port=1 user=u password=secret", "postgres://u@127.0.0.1:1/u"),
      ("postgres:///d?host=/run/pg&user=u&port=5&password=secret", "postgres://u@/run/pg:5/d"),
      ("postgres://u:secret@[::1]:5/d", "postgres://u@::1:5/d"),
      ("host=h user=u port=1 dbname='postgres://x:secret@y/z'", "postgres://u@h:1/"),
    ])
  func targetHasNoPassword(_ text: String, _ target: String) throws {
    #expect(try PostgresSettings(text).target == target)
  }

  @Test(
    arguments: [
      ("postgres://u:secret@h/d?passfile=/etc/shadow", "may not set passfile"),
      ("postgres://u:secret@h/d?sslcert=c&sslkey=k", "may not set sslcert"),
      ("postgres://u:secret@h/d?sslrootcert=/etc/shadow", "may not set sslrootcert"),
      ("postgres://u:secret@h/d?service=s", "may not set service"),
      ("postgres://u:secret@h/d?options=-cx", "may not set options"),
      ("postgres://u@h/d", "must set password"), ("host=h dbname=d user=u password=''", "must set password"),
      ("postgres://u:secret@/d", "must set host"), ("postgres://:secret@h/d", "must set user"),
      ("postgres://u:secret@h", "must set dbname"), ("postgres://u:secret@%2Frun/d", "no Unix socket"),
      ("postgres://u:secret@h/d?host=@abstract", "no Unix socket"), ("postgres://u:secret@h,/d", "one host"),
    ])
  func untrustedStringsReachNothingOfThisMachine(_ text: String, _ reason: String) {
    let error = #expect(throws: DatabaseError.self) { try PostgresSettings(untrusted: text) }
    #expect(error?.description.contains(reason) == true, "\(String(describing: error))")
  }

  @Test(
    arguments: [
      "postgres://u:se%zzcret@h/d", "postgres://u:secret@h/d?nonsense=secret", "host=h password='secret",
      "password secret", "postgres://u:secret@[::1/d", "postgres://u:secret@h/d?sslmode",
      "host=h\0password=secret", "postgres://u:\u{301}se%zzcret@h/d",
    ])
  func rejectsInvalidStringsWithoutRepeatingThem(_ text: String) {
    #expect(throws: DatabaseError.self) { try PostgresSettings(text) }
    do {
      _ = try PostgresSettings(text)
    } catch {
      #expect(!"\(error)".contains("cret"), "\(error)")
      guard case .cannotOpen("the connection string", _) = error else {
        Issue.record("\(error)")
        return
      }
    }
  }

  @Test func connectionStringOverridesDefaultsExceptEncoding() throws {
    let settings = try PostgresSettings(
      "postgres://u@h/d?application_name=mine&client_encoding=LATIN1&keepalives_idle=7&connect_timeout=1")
    let endpoint = PostgresHandle.Endpoint(host: "h", hostaddr: "::1", port: "")
    let parameters = Dictionary(uniqueKeysWithValues: settings.connectionParameters(at: endpoint))
    #expect(parameters["application_name"] == "mine" && parameters["keepalives_idle"] == "7")
    #expect(parameters["client_encoding"] == "UTF8" && parameters["gssencmode"] == "disable")
    #expect(parameters["hostaddr"] == "::1" && parameters["port"] == nil)
    #expect(parameters["tcp_user_timeout"] == "20000")
    #expect(settings.connectTimeout == .seconds(1))
  }

  @Test(
    arguments: [
      (Duration.zero, 0), (.seconds(-1), 0), (.nanoseconds(1), 1), (.milliseconds(1500), 1500),
      (.microseconds(1500_001), 1501), (.seconds(Int64.max), 2_147_483_647),
    ] as [(Duration, UInt64)])
  func roundsDurationsUpToMilliseconds(_ duration: Duration, _ milliseconds: UInt64) {
    #expect(duration.wholeMilliseconds == milliseconds)
  }
}

@Suite("PostgreSQL errors") struct PostgresErrorMapperTests {
  @Test(
    arguments: [
      ("40001", .conflict(reason: "r")), ("40P01", .conflict(reason: "r")),
      ("23505", .constraint(sql: "q", reason: "r")), ("23P01", .constraint(sql: "q", reason: "r")),
      ("53100", .storage(target: "t", reason: "r")), ("58030", .storage(target: "t", reason: "r")),
      ("57P01", .disconnected(target: "t", reason: "r")), ("57P02", .disconnected(target: "t", reason: "r")),
      ("57P03", .disconnected(target: "t", reason: "r")), ("08006", .disconnected(target: "t", reason: "r")),
      ("25P03", .disconnected(target: "t", reason: "r")), ("", .disconnected(target: "t", reason: "r")),
      ("08P01", .statement(sql: "q", reason: "r")), ("55P03", .busy(target: "t")),
      ("53300", .overloaded(target: "t", reason: "r")), ("XX001", .damaged(target: "t", findings: ["r"])),
      ("53200", .overloaded(target: "t", reason: "r")), ("53400", .overloaded(target: "t", reason: "r")),
      ("25006", .storage(target: "t", reason: "r")), ("58P01", .storage(target: "t", reason: "r")),
      ("42601", .statement(sql: "q", reason: "r")), ("57014", .overloaded(target: "t", reason: "r")),
      ("0A000", .statement(sql: "q", reason: "r")), ("22021", .statement(sql: "q", reason: "r")),
    ] as [(String, DatabaseError)])
  func mapsSQLState(_ state: String, _ error: DatabaseError) {
    #expect(PostgresErrorMapper.from(state: state, reason: "r", sql: "q", target: "t") == error)
  }

  @Test func distinguishesReadOnlyServerFromUnknownStatement() {
    let begin = PostgresErrorMapper.from(
      state: "0A000", reason: "r", sql: "BEGIN ISOLATION LEVEL READ COMMITTED READ WRITE", target: "t")
    #expect(begin == .storage(target: "t", reason: "r") && !begin.isFaultOfRequest)
  }

  @Test func excerptIsOneShortLine() {
    #expect(PostgresErrorMapper.excerpt("  SELECT\n\t 1,\r\n 2  ") == "SELECT 1, 2")
    let long = PostgresErrorMapper.excerpt(String(repeating: "žluť ", count: 100))
    #expect(long.utf8.count <= PostgresErrorMapper.excerptBytesMaximum + 3 && long.hasSuffix("…"))
    #expect(PostgresErrorMapper.excerpt("") == "")
  }

  @Test(
    arguments: [
      (
        #"connection to server at "h" (1.2.3.4), port 5 failed: FATAL:  28P01: password authentication failed; "#
          + "LOCATION:  auth_failed, auth.c:338",
        "28P01", "password authentication failed"
      ),
      ("FATAL:  53300: sorry, too many clients already", "53300", "sorry, too many clients already"),
      ("connection refused", "", "connection refused"), ("FATAL:  short", "", "FATAL:  short"), ("", "", ""),
      (":  12", "", ":  12"),
    ])
  func parsesConnectErrors(_ text: String, _ state: String, _ reason: String) {
    let found = PostgresErrorMapper.parseConnectError(text)
    #expect(found.state == state && found.reason == reason)
  }
}

@Suite("Cache of prepared PostgreSQL statements") struct PostgresStatementCacheTests {
  private static func key(_ text: String) -> PostgresStatementCache.Key { .init(.dynamic(text)) }

  @Test func evictsLeastRecentlyUsed() {
    var statements = PostgresStatementCache(countMaximum: 2)
    let names = ["a", "b"].map { statements.add(Self.key($0), for: []).name }
    for name in names { statements.confirm(name) }
    #expect(statements.name(of: Self.key("a"), for: []) == names[0])
    let third = statements.add(Self.key("c"), for: []).name
    #expect(statements.name(of: Self.key("b"), for: []) == nil && statements.count == 2)
    #expect(statements.takeDeallocation() == names[1] && statements.takeDeallocation() == nil)
    // A statement that the server did not prepare needs no deallocation.
    statements.forget(third)
    #expect(statements.name(of: Self.key("c"), for: []) == nil && statements.takeDeallocation() == nil)
    // A failed deallocation is repeated.
    statements.retryDeallocation(names[1])
    #expect(statements.takeDeallocation() == names[1])
  }

  @Test func deallocatesConfirmedStatementsOnly() {
    var statements = PostgresStatementCache(countMaximum: 1)
    let first = statements.add(Self.key("a"), for: []).name
    let second = statements.add(Self.key("b"), for: []).name
    #expect(statements.count == 2 && statements.takeDeallocation() == nil)
    // The statement was prepared again with other types before the server confirmed it. It is deallocated
    // after its confirmation.
    let third = statements.add(Self.key("a"), for: [.integer(1)]).name
    #expect(statements.takeDeallocation() == nil)
    statements.confirm(first)
    #expect(statements.takeDeallocation() == first)
    for name in [second, third] { statements.confirm(name) }
    statements.discardAll()
    #expect(
      Set([statements.takeDeallocation(), statements.takeDeallocation()]) == [second, third]
        && statements.count == 0)
  }

  @Test func distinguishesParameterTypes() {
    var statements = PostgresStatementCache(countMaximum: 4)
    let first = statements.add(Self.key("a"), for: [.integer(1), .null])
    #expect(statements.name(of: Self.key("a"), for: [.null, .null]) == first.name)
    #expect(statements.name(of: Self.key("a"), for: [.null, .text("x")]) == nil)
    let second = statements.add(Self.key("a"), for: [.null, .text("x")])
    #expect(second.types == [PostgresType.int8, PostgresType.text] && second.name != first.name)
    #expect(statements.name(of: Self.key("a"), for: [.integer(5), .null]) == second.name)
    #expect(statements.name(of: Self.key("a"), for: [.integer(5)]) == nil)
    #expect(PostgresStatementCache.Key(.literal("a")) != Self.key("a"))
  }
}

@Suite("PostgreSQL binary values") struct PostgresValueTests {
  @Test(
    arguments: [
      (PostgresType.int8, 7), (PostgresType.int8, 9), (PostgresType.int8, 0), (PostgresType.int4, 8),
      (PostgresType.int2, 1), (PostgresType.bool, 0), (PostgresType.bool, 2), (PostgresType.float8, 4),
      (PostgresType.float4, 8), (1700, 8), (0, 0), (UInt32.max, 1),
    ])
  func rejectsWrongLengthsAndUnknownTypes(_ type: UInt32, _ count: Int) {
    [UInt8](repeating: 1, count: count).withUnsafeBytes { #expect(SQLValue(postgres: type, $0) == nil) }
  }

  @Test(
    arguments: [
      (PostgresType.int8, [0xff, 0, 0, 0, 0, 0, 0, 2], .integer(-0xff_ffff_ffff_fffe)),
      (PostgresType.int4, [0x80, 0, 0, 1], .integer(-0x7fff_ffff)),
      (PostgresType.int2, [0xff, 0xfe], .integer(-2)),
      (PostgresType.bool, [2], .integer(1)),
      (PostgresType.float8, [0xbf, 0xf0, 0, 0, 0, 0, 0, 0], .real(-1)),
      (PostgresType.float4, [0x3f, 0, 0, 0], .real(0.5)), (PostgresType.text, [0xc5, 0xbe], .text("ž")),
      (PostgresType.text, [], .text("")), (PostgresType.bytea, [0], .bytes([0])),
      (PostgresType.void, [], .null),
    ] as [(UInt32, [UInt8], Expected)])
  func readsUnalignedBigEndianValues(_ type: UInt32, _ bytes: [UInt8], _ expected: Expected) {
    for shift in 0..<8 {
      let moved = [UInt8](repeating: 0xee, count: shift) + bytes
      moved.withUnsafeBytes {
        let value = SQLValue(postgres: type, UnsafeRawBufferPointer(rebasing: $0[shift...]))
        #expect(value == expected.value)
      }
    }
  }

  /// A value that can be a test argument.
  enum Expected: Sendable {
    case null, integer(Int64), real(Double), text(String), bytes([UInt8])

    var value: SQLValue {
      switch self {
      case .null: .null
      case .integer(let value): .integer(value)
      case .real(let value): .real(value)
      case .text(let value): .text(value)
      case .bytes(let value): .bytes(ByteBuffer(value))
      }
    }
  }
}
