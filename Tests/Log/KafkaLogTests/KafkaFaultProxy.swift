import Foundation
import TestKit
import Testing

/// A proxy for a Kafka broker that changes or withholds responses.
struct KafkaFaultProxy {
  /// Kinds of responses with error numbers of Kafka. Those of a line happen during one command.
  static let faults = [
    ["Produce 10"], ["Produce 19"], ["Produce 20"], ["Produce 29"], ["Produce 45"], ["Produce 47"],
    ["Produce 90"], ["Produce lost"],
    ["AddPartitionsToTxn 29"], ["AddPartitionsToTxn 47"], ["AddPartitionsToTxn 51"],
    ["AddPartitionsToTxn 90"],
    ["AddPartitionsToTxn lost"],
    ["EndTxn 14"], ["EndTxn 15"], ["EndTxn 47"], ["EndTxn 48"], ["EndTxn 51"], ["EndTxn 90"], ["EndTxn lost"],
    // A new producer begins after the first fault.
    ["EndTxn 90", "InitProducerId 14"], ["EndTxn 90", "InitProducerId 51"],
    ["EndTxn 90", "InitProducerId 90"],
    ["EndTxn 90", "InitProducerId lost"],
  ]

  private let program: Subprocess

  init(_ port: UInt16, to broker: KafkaPeer) throws {
    let script = Repository.root.appendingPathComponent("Tests/System/clients/kafka_fault_proxy.py").path
    let python = Repository.root.appendingPathComponent(".venv/bin/python").path
    let target = try #require(broker.address.split(separator: ":").last)
    program = try Subprocess(python, [script, "\(port)", String(target)])
    _ = try program.next(after: "listening")
  }

  /// Adds faults, for example `EndTxn lost`, and waits until the proxy has them. Otherwise a request could overtake its fault.
  func add(_ faults: [String]) throws {
    for line in faults + [""] { try program.say(line) }
    _ = try program.next(after: "ready")
  }

  /// The next fault that has happened.
  func next() throws -> String { try program.next() }
}
