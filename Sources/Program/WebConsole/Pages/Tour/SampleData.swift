import AdminGateway
import CommandLine
import Core
import EventLog
import JSON
import Node
import Operations
import Projections
import Runtime

/// Ten days of a small shop: a topic with its orders, and a projection of them.
enum SampleData {
  static let topic = "sample.orders"
  static let projection = "sample"
  static let products = [
    ("Hand lens", 1800), ("Field notebook", 950), ("Rock hammer", 4200), ("Compass", 6500), ("Map", 1200),
  ]
  private static let customers = ["Anna", "Ben", "Chiara", "Dev", "Ebba", "Farid", "Gerard"]
  private static let orderCount = 40
  /// The number of later orders after which one is shipped.
  private static let shippingDelay = 4
  static let eventCount = 2 * orderCount - shippingDelay
  /// The position after the first three days. A time would not find this position, because imported events count from their import.
  static let weekAgo = "\(topic)-0@\(eventCount * 3 / 10)"

  static let declaration = """
    -- The sample data of the console.
    -- @from \(topic) typed by field type
    -- @errors skip

    create table orders (
      id integer primary key,
      customer text not null,
      product text not null,
      quantity integer not null,
      cents integer not null,
      placed text not null,
      status text not null
    );

    create table sales (product text primary key, sold integer not null, cents integer not null);

    -- @on OrderPlaced (id integer, customer text, product text, quantity integer, cents integer, _time date as day)
    insert into orders values (:id, :customer, :product, :quantity, :cents, :day, 'placed')
    on conflict (id) do nothing;
    insert into sales values (:product, :quantity, :cents)
    on conflict (product) do update set sold = sales.sold + :quantity, cents = sales.cents + :cents;

    -- @on OrderShipped (id integer)
    update orders set status = 'shipped' where id = :id;

    -- @query orders_of (customer text)
    select id, product, status from orders where customer = :customer order by id;

    """

  /// The position after the sample's last event; nil if there is no sample. It reads no table, because that would make the
  /// overview wait while a cluster has no leader.
  static func position(_ request: PageCall) async throws -> ConsistencyToken? {
    guard try await request.publishedProjections().contains(projection) else { return nil }
    do {
      let usage = try await request.call(UsageOperations.partitions, UsageOperations.Request(topic: topic))
      return usage.items.first.flatMap { ConsistencyToken("\(topic)-0@\($0.endOffset)") }
    } catch let problem as Problem where problem.code == "not_found" {
      // The projection of that name is a user's own.
      return nil
    }
  }

  static func create(_ request: PageCall) async throws {
    if try await ProjectionState.all(request).contains(where: { $0.name == projection }) {
      throw CommandFailure(.data, "a projection named \(projection) exists already", reason: "exists")
    }
    // The plan fails on a node that cannot have declared projections, before anything is created.
    let change = DeclaredAPI.Apply(projection: projection, text: declaration)
    _ = try await request.line(of: DeclaredOperations.plan, change) as DeclaredAPI.Applied
    let settings: JSONValue = ["partitions": "1", "cleanup": "delete", "retention_age": "forever"]
    try await request.call(TopicOperations.create, members: ["topic": .string(topic), "settings": settings])
    var lines: ByteBuffer? = try export(until: request.now)
    let target = LogAPI.Import(topic: topic, create: false, byKey: false, acceptLoss: false)
    try await request.call(RecordOperations.`import`, target) { lines.take() }
    try await request.finish(DeclaredOperations.apply, change)
  }

  static func order(_ id: Int64, by customer: String, of product: (name: String, cents: Int), quantity: Int)
    -> JSONValue
  {
    [
      "type": "OrderPlaced", "id": .integer(id), "customer": .string(customer),
      "product": .string(product.name),
      "quantity": .integer(quantity), "cents": .integer(quantity * product.cents),
    ]
  }

  /// Only an import can write events with times in the past, which the tour travels to.
  private static func export(until now: Timestamp) throws -> ByteBuffer {
    var events: [JSONValue] = []
    for id in 1...orderCount {
      let product = products[id * id % 13 % products.count]
      events.append(
        order(Int64(id), by: customers[id * 3 % customers.count], of: product, quantity: 1 + id % 3))
      if id > shippingDelay { events.append(["type": "OrderShipped", "id": .integer(id - shippingDelay)]) }
    }
    var lines = ByteBuffer()
    var random = SystemRandomNumberGenerator()
    let header = ExportHeader(
      id: UUID(version4: &random), topic: try TopicName(topic), partitions: 1, exportedAt: now.milliseconds)
    ExportLine.header(header).append(to: &lines)
    let interval = Int64(10 * 86_400_000 / events.count)
    for (offset, event) in events.enumerated() {
      let time = now.milliseconds - Int64(events.count - 1 - offset) * interval
      let record = Record(
        key: event["id"].map { ByteBuffer($0.text()) }, value: ByteBuffer(event.text()), timestamp: time)
      let stored = StoredRecord(offset: Int64(offset), timestamp: time, record: record)
      ExportLine.record(ExportedRecord(partition: 0, stored: stored)).append(to: &lines)
    }
    ExportLine.end(records: events.count).append(to: &lines)
    return lines
  }
}
