// The life of a connection to the sync server. The input is a list of things that happen, a byte or two each, with frames
// in between.

import Core
import Runtime
import SyncGateway
import SyncProtocol

/// Whatever comes, one thing is dealt with at a time, in order; and after the end there is nothing.
let syncConnectionFuzz = FuzzTarget(name: "sync-connection") { bytes in
  var life = ConnectionLife()
  var rest = bytes[...]
  while let byte = rest.popFirst() {
    let argument = Int(byte >> 3)
    switch byte & 7 {
    case 0:
      let frame = rest.prefix(argument)
      rest = rest.dropFirst(argument)
      life.receive(ByteBuffer(frame))
    case 1: life.receive(argument == 0 ? nil : .notification(UnsubscribeNotification()))
    case 2: life.request()
    case 3: life.receive(.notification(AuthenticationNotification { $0.token = "token" }))
    case 4: life.finish(letsIn: argument > 0)
    case 5: life.pass(.seconds(1 << (argument / 2)))
    case 6: life.extend(by: .seconds(argument))
    default: life.conclude()
    }
  }
}

/// A connection, and what must be true of it.
private struct ConnectionLife {
  private static let limits = {
    var limits = ConnectionLimits()
    limits.backlogFrames = 4
    limits.rate.burst = 50
    return limits
  }()

  private var now = MonotonicInstant(nanoseconds: 1_000_000_000)
  private var machine: ConnectionStateMachine
  private var work: ConnectionStateMachine.Work?
  private var isOver = false
  private var sent = 0
  private var begun = 0

  init() { machine = ConnectionStateMachine(Self.limits, now: now) }

  mutating func request() {
    // As a driver that reads no more than it should.
    if machine.isFull { return }
    sent += 1
    receive(.request(id: "\(sent)", PullCall()))
  }

  mutating func receive(_ frame: ByteBuffer?) {
    if !machine.isFull { follow(machine.received(frame, now: now)) }
  }

  mutating func finish(letsIn: Bool) {
    guard let work else { return }
    if case .token = work {
      if letsIn {
        machine.opened(until: now.advanced(by: .seconds(60)), lifetime: Self.limits.lifetime, now: now)
      } else {
        follow(machine.end(.scopeRequired))
      }
    }
    self.work = nil
    follow(machine.finished())
  }

  mutating func pass(_ time: Duration) {
    now = now.advanced(by: time)
    follow(machine.tick(now).step)
    law(machine.deadline > now, "the next deadline has passed already")
  }

  mutating func extend(by time: Duration) {
    if work != nil { machine.extend(until: now.advanced(by: time)) }
  }

  mutating func conclude() { follow(machine.conclude(.shuttingDown, now)) }

  private mutating func follow(_ step: ConnectionStateMachine.Step) {
    switch step {
    case .wait: return
    case .close:
      law(!isOver, "a connection was closed twice")
      isOver = true
      law(machine.deadline == .never && !machine.isFull, "a connection that is over waits for something")
    case .begin(let next):
      law(!isOver && work == nil, "two things are dealt with at a time")
      work = next
      guard case .call(let id, "pull", _) = next, let number = Int(id) else { return }
      law(number > begun, "a request overtook another")
      begun = number
    }
  }
}
