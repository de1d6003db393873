import Capture
import Core
import EventLog
import MySQL
import Testing

@testable import MySQLCapture

@Suite("Rules of the capture") struct CaptureRuleTests {
  @Test(
    arguments: [
      ([], "shop.orders", true), ([], "mysql.user", false), (["*"], "SYS.config", false),
      (["shop.*"], "shop.orders", true), (["shop.*"], "shop2.orders", false),
      (["shop.orders"], "shop.orders2", false),
      (["shop.*"], "shop.\u{301}c", true), (["!shop.*"], "shop.\u{301}c", false),
      (["shop.K"], "shop.\u{212a}", false),
      (["*.orders"], "old.orders", true), (["shop.a*a"], "shop.a", false),
      (["shop.a*b*c"], "shop.a-b-c", true),
      (["shop.a*b*c"], "shop.a-c-b", false), (["!shop.tmp_*"], "shop.orders", true),
      (["shop.*", "!shop.tmp_*"], "shop.tmp_1", false), (["shop.a", "other.b"], "other.b", true),
    ] as [([String], String, Bool)])
  func patternsSelectTables(patterns: [String], name: String, isSelected: Bool) {
    let parts = name.unicodeScalars.split(separator: ".").map { String($0) }
    #expect(TableSelection(patterns).contains(database: parts[0], table: parts[1]) == isSelected)
  }

  @Test(
    arguments: [
      (["shop.*"], "orders", "orders"), (["shop.a", "shop.orders", "!other.*"], "orders", "orders"),
      (["shop.*", "other.*"], "orders", "shop_orders"), (["sh*.*"], "orders", "shop_orders"),
      ([], "orders", "shop_orders"), (["shop.*"], "Varve_positions", "shop_Varve_positions"),
    ] as [([String], String, String)])
  func aMirrorHasItsDatabaseInItsNameIfAnotherTableCouldHaveIt(
    patterns: [String], table: String, mirror: String
  ) {
    let source = MySQLCapture.BinlogSource(mysql: MySQLSettings(port: 3306, user: "varve"), serverID: 1)
    var configuration = MySQLCapture.Configuration(.binlog(source), tables: TableSelection(patterns))
    #expect(configuration.mirror(CapturedTables.Name("shop", table)) == mirror)
    configuration.isMirrored = false
    #expect(configuration.mirror(CapturedTables.Name("shop", table)).isEmpty)
  }

  @Test(
    arguments: [
      (.interrupted, true, false), (.log(.closed), true, false),
      (.log(.recordTooLarge(bytes: 2, bytesMaximum: 1)), true, true),
      (.setting(name: "log_bin", value: "OFF", remedy: ""), false, false),
      (.binlogLost(position: "", reason: ""), false, false), (.otherServer(was: "a", is: "b"), false, false),
      (.messagesLost(position: "", first: 1), false, false),
    ] as [(CaptureError, Bool, Bool)])
  func errorsNeedAnOperatorOrConcernOneTable(error: CaptureError, isTransient: Bool, concernsOneTable: Bool) {
    #expect(error.isTransient == isTransient)
    #expect((error.tableFailure != nil) == concernsOneTable)
  }

  /// Each step is a savepoint, or a change with that many bytes.
  @Test(
    arguments: [
      ("1 a 1 1", nil, 3), ("1 a 1 1", "A", 2), ("a 1 A 1", "a", 1), ("1 a", "a", 0), ("1 a 1", "b", nil),
      ("a 600 600", "a", nil), ("600 600 a 1", nil, nil), ("600 600 a 1", "a", 1), ("e 1 é 1", "e", nil),
    ] as [(String, String?, Int?)])
  func aRollbackIsUndoneCompletelyOrNotAtAll(steps: String, savepoint: String?, changes: Int?) {
    let undo = UndoLog(bytesMaximum: 1000)
    for step in steps.split(separator: " ") {
      if let count = Int(step) {
        [UInt8](repeating: 0, count: count).withUnsafeBytes { undo.add($0, beforeBytes: 0, of: 1) }
      } else {
        undo.addSavepoint(String(step))
      }
    }
    #expect(undo.beginRollback(to: savepoint) == changes)
  }
}
