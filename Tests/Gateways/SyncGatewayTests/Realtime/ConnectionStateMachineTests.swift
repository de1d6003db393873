import Core
import Runtime
import Sync
import SyncProtocol
import Testing

@testable import SyncGateway

@Suite("Connection state machine") struct ConnectionStateMachineTests {
  private typealias Machine = ConnectionStateMachine
  private static let start = MonotonicInstant(nanoseconds: 1_000_000_000)
  private static let token = ByteBuffer.notification(AuthenticationNotification { $0.token = "tok" })

  private static func at(_ seconds: Double) -> MonotonicInstant { start.advanced(by: .seconds(seconds)) }

  private static func request(_ id: String) -> ByteBuffer { .request(id: id, PullCall()) }

  private static func call(_ step: Machine.Step) -> String? {
    if case .begin(.call(let id, _, _)) = step { return id }
    return nil
  }

  /// A connection that was authenticated at the start.
  private static func open(
    until end: MonotonicInstant = .never, _ change: (inout ConnectionLimits) -> Void = { _ in }
  ) -> Machine {
    var limits = ConnectionLimits()
    change(&limits)
    var machine = Machine(limits, now: start)
    #expect(machine.received(token, now: start) == .begin(.token("tok")))
    machine.opened(until: end, lifetime: limits.lifetime, now: start)
    #expect(machine.finished() == .wait)
    return machine
  }

  // MARK: First frame

  static let firstFrames: [(String, ByteBuffer?, CloseReason)] = [
    ("text", nil, .expectedAuthentication),
    ("empty", ByteBuffer(), .emptyAuthentication),
    ("no CBOR", ByteBuffer([0xff, 0xff] as [UInt8]), .invalidAuthentication),
    ("keepalive", .keepaliveFrame, .invalidAuthentication),
    ("request", request("1"), .authenticationNotFirst),
    ("another notification", .notification(UnsubscribeNotification()), .authenticationNotFirst),
    ("no token", .notification(AuthenticationNotification()), .emptyToken),
  ]

  @Test(arguments: firstFrames)
  func firstFrameWithoutTokenClosesConnection(_ name: String, _ frame: ByteBuffer?, _ reason: CloseReason) {
    var machine = Machine(ConnectionLimits(), now: Self.start)
    #expect(machine.received(frame, now: Self.start) == .close(reason))
    #expect(reason.code == .authenticationFailed)
    // Later frames are ignored.
    #expect(machine.received(Self.token, now: Self.start) == .wait)
    #expect(machine.deadline == .never)
  }

  @Test func authenticationTimesOut() {
    var machine = Machine(ConnectionLimits(), now: Self.start)
    #expect(machine.deadline == Self.at(5))
    #expect(machine.tick(Self.at(4.9)).step == .wait)
    #expect(machine.tick(Self.at(5)).step == .close(.authenticationTimeout))
  }

  @Test func framesWaitForTokenCheck() {
    var machine = Machine(ConnectionLimits(), now: Self.start)
    #expect(machine.received(Self.token, now: Self.start) == .begin(.token("tok")))
    // The state machine is not notified when the check ends, so it polls.
    #expect(machine.deadline == Self.at(1))
    #expect(machine.tick(Self.at(1)) == (false, .wait) && machine.deadline == Self.at(2))
    for id in ["1", "2"] { #expect(machine.received(Self.request(id), now: Self.start) == .wait) }
    machine.opened(until: .never, lifetime: .seconds(3600), now: Self.at(7))
    #expect(Self.call(machine.finished()) == "1")
    #expect(Self.call(machine.finished()) == "2")
    #expect(machine.finished() == .wait)
  }

  @Test func refusedTokenDiscardsWaitingFrames() {
    var machine = Machine(ConnectionLimits(), now: Self.start)
    _ = machine.received(Self.token, now: Self.start)
    _ = machine.received(Self.request("1"), now: Self.start)
    #expect(machine.end(.scopeRequired) == .close(.scopeRequired))
    #expect(machine.finished() == .wait)
  }

  // MARK: Later frames

  static let wrongFrames: [(ByteBuffer?, CloseReason)] = [
    (nil, .textFrame), (ByteBuffer(), .emptyFrame),
    (ByteBuffer([0xff, 0xff, 0xff] as [UInt8]), .invalidFrame),
    (ByteBuffer([0xa5] as [UInt8]), .invalidFrame),
  ]

  @Test(arguments: wrongFrames)
  func invalidFrameClosesConnection(_ frame: ByteBuffer?, _ reason: CloseReason) {
    var machine = Self.open()
    #expect(machine.received(frame, now: Self.start) == .close(reason))
    #expect(reason.code == .protocolError)
    // Requests before it are answered first.
    machine = Self.open()
    #expect(Self.call(machine.received(Self.request("1"), now: Self.start)) == "1")
    #expect(machine.received(Self.request("2"), now: Self.start) == .wait)
    #expect(machine.received(frame, now: Self.start) == .wait)
    #expect(machine.received(Self.request("3"), now: Self.start) == .wait)
    #expect(Self.call(machine.finished()) == "2")
    #expect(machine.finished() == .close(reason))
  }

  @Test func ignoresFramesForClients() {
    var machine = Self.open()
    let unknown = ByteBuffer([0xa1, 0x64, 0x74, 0x79, 0x70, 0x65, 0x18, 0x63] as [UInt8])
    let frames: [ByteBuffer] = [
      unknown, .keepaliveFrame, .response(id: "x", EmptyResult()), .chunk(id: "x", PullBegin()),
    ]
    for frame in frames { #expect(machine.received(frame, now: Self.start) == .wait) }
    #expect(Self.call(machine.received(Self.request(""), now: Self.start)) == "")
  }

  @Test func processesFramesInOrder() {
    var machine = Self.open()
    #expect(Self.call(machine.received(Self.request("1"), now: Self.start)) == "1")
    let notification = ByteBuffer.notification(UnsubscribeNotification())
    #expect(machine.received(notification, now: Self.start) == .wait)
    #expect(machine.received(Self.request("2"), now: Self.start) == .wait)
    guard case .begin(.notification("unsubscribe", _)) = machine.finished() else {
      Issue.record("the notification comes before the second request")
      return
    }
    #expect(Self.call(machine.finished()) == "2")
    #expect(machine.finished() == .wait)
  }

  @Test func limitsBacklog() {
    var machine = Self.open { $0.backlogFrames = 3 }
    _ = machine.received(Self.request("0"), now: Self.start)
    for id in ["1", "2"] { _ = machine.received(Self.request(id), now: Self.start) }
    #expect(!machine.isFull)
    _ = machine.received(Self.request("3"), now: Self.start)
    #expect(machine.isFull)
    #expect(Self.call(machine.finished()) == "1" && !machine.isFull)

    machine = Self.open { $0.backlogBytes = 100 }
    _ = machine.received(Self.request("0"), now: Self.start)
    let long = ByteBuffer.request(id: "1", PushCall { $0.space = String(repeating: "x", count: 100) })
    _ = machine.received(long, now: Self.start)
    #expect(machine.isFull)
    #expect(Self.call(machine.finished()) == "1" && !machine.isFull)
  }

  @Test func largeFrameIsHandledAlone() {
    var machine = Self.open()
    let large = ByteBuffer.request(
      id: "1", PushCall { $0.space = String(repeating: "x", count: SyncLimits.frameBytesMaximum) })
    #expect(Self.call(machine.received(large, now: Self.start)) == "1" && machine.isFull)
    #expect(machine.finished() == .wait && !machine.isFull)
  }

  @Test func steadyBacklogDoesNotGrow() {
    var backlog = Backlog()
    backlog.append(.token("0"), bytes: 1)
    for number in 1...1000 {
      backlog.append(.token("\(number)"), bytes: 1)
      #expect(backlog.popFirst()?.work == .token("\(number - 1)"))
      #expect(backlog.count == 1 && backlog.bytes == 1 && backlog.slots < 8)
    }
  }

  @Test func limitsFrameRate() {
    let change = { (limits: inout ConnectionLimits) in
      limits.rate.burst = 10
      limits.rate.perSecond = 2
    }
    var machine = Self.open(change)
    // The token was the first frame.
    for _ in 0..<9 { #expect(machine.received(.keepaliveFrame, now: Self.start) == .wait) }
    #expect(machine.received(.keepaliveFrame, now: Self.start) == .close(.tooManyFrames))
    machine = Self.open(change)
    for second in 1...100 {
      for _ in 0..<2 { #expect(machine.received(.keepaliveFrame, now: Self.at(Double(second))) == .wait) }
    }
  }

  // MARK: Time

  @Test func sendsKeepalives() {
    var machine = Self.open()
    #expect(machine.deadline == Self.at(30))
    _ = machine.received(.keepaliveFrame, now: Self.at(29))
    #expect(machine.tick(Self.at(29)).keepaliveIsDue == false)
    #expect(machine.tick(Self.at(30)) == (true, .wait))
    #expect(machine.deadline == Self.at(60))
    // Missed keepalives are not sent later.
    #expect(machine.tick(Self.at(600)) == (true, .wait))
    #expect(machine.deadline == Self.at(630))
  }

  @Test func connectionHasMaximumLifetime() {
    var machine = Self.open { $0.keepalive = .seconds(10_000) }
    #expect(machine.deadline == Self.at(3600))
    #expect(machine.tick(Self.at(3600)).step == .close(.lifetimeOver))
  }

  @Test func connectionClosesAfterTokenExpiry() {
    var machine = Self.open(until: Self.at(100)) { $0.keepalive = .seconds(10_000) }
    #expect(machine.deadline == Self.at(130))
    machine.extend(until: Self.at(200))
    #expect(machine.tick(Self.at(130)).step == .wait)
    #expect(machine.tick(Self.at(230)).step == .close(.tokenExpired))
  }

  @Test func gracefulCloseFinishesCurrentCall() {
    var machine = Self.open()
    _ = machine.received(Self.request("1"), now: Self.start)
    _ = machine.received(Self.request("2"), now: Self.start)
    #expect(machine.conclude(.shuttingDown, Self.start) == .wait)
    #expect(machine.received(Self.request("3"), now: Self.start) == .wait)
    #expect(machine.finished() == .close(.shuttingDown))
    var resting = Self.open()
    #expect(resting.conclude(.shuttingDown, Self.start) == .close(.shuttingDown))
    #expect(resting.conclude(.shuttingDown, Self.start) == .wait)
  }

  @Test func gracefulCloseTimesOut() {
    var machine = Self.open(until: Self.at(1))
    _ = machine.received(Self.request("1"), now: Self.start)
    #expect(machine.tick(Self.at(31)).step == .wait)
    #expect(machine.deadline == Self.at(41))
    #expect(machine.tick(Self.at(41)).step == .close(.tokenExpired))
    #expect(machine.finished() == .wait)
  }
}
