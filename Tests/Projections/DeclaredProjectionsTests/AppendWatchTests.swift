import Runtime
import TestKit
import Testing

@testable import DeclaredProjections

@Suite struct AppendWatchTests {
  @Test(arguments: [false, true])
  func aChangeEndsTheWait(precedesWait: Bool) async throws {
    try await withLoops { loops in
      let loop = loops.next()
      try await loop.run {
        let changes = ChangeCounter()
        let watch = AppendWatch(changes)
        if precedesWait { changes.increment() } else { loop.spawn { changes.increment() } }
        try await watch.wait(on: loop, until: .never)
        #expect(changes.count == 1)
      }
    }
  }

  @Test func aCancelledNotificationIsNotSent() {
    let changes = ChangeCounter()
    changes.cancelNotification(changes.notify(after: 0) { Issue.record("the function was called") })
    changes.increment()
  }
}
