import Core
public import EventLog

extension Varve_Log_V1_Record {
  public init(_ record: Record) {
    self.init()
    if let key = record.key { self.key = key }
    if let value = record.value { self.value = value }
    headers = record.headers.map { header in
      var message = Varve_Log_V1_RecordHeader()
      message.name = header.key
      if let value = header.value { message.value = value }
      return message
    }
    if let timestamp = record.timestamp { timestampMs = timestamp }
  }
}
