import Core
import JSON
import Protobuf
import Testing

private typealias Everything = Varve_Testing_Everything

@Suite("Protobuf JSON") struct ProtobufJSONTests {
  /// JSON that Google's Python implementation parses, and our JSON of the resulting message.
  static let readings: [(String, String)] = [
    (#" { } "#, #"{}"#),
    (#"{"plainInt32":1,"plain_int64":2}"#, #"{"plainInt32":1,"plainInt64":"2"}"#),
    (
      #"{"plainInt32":"-7","plainUint64":18446744073709551615}"#,
      #"{"plainInt32":-7,"plainUint64":"18446744073709551615"}"#
    ),
    (
      #"{"plainInt32":1e2,"plainInt64":-3.0,"plainUint32":"4294967295"}"#,
      #"{"plainInt32":100,"plainInt64":"-3","plainUint32":4294967295}"#
    ),
    (#"{"plainDouble":"1.5e3","plainFloat":0.1}"#, #"{"plainDouble":1500,"plainFloat":0.1}"#),
    (#"{"plainDouble":"-Infinity","plainFloat":"NaN"}"#, #"{"plainDouble":"-Infinity","plainFloat":"NaN"}"#),
    (
      #"{"plainDouble":-0.0,"repeatedFloat":["Infinity",3.4e38]}"#,
      #"{"plainDouble":-0.0,"repeatedFloat":["Infinity",3.4e+38]}"#
    ),
    (#"{"plainString":"\u00e9\n","plainBool":true}"#, #"{"plainBool":true,"plainString":"é\n"}"#),
    (
      #"{"plainBytes":"-_8=","optionalBytes":"+/8","repeatedBytes":["",""]}"#,
      #"{"plainBytes":"+/8=","optionalBytes":"+/8=","repeatedBytes":["",""]}"#
    ),
    (
      #"{"plainColour":"COLOUR_RED","repeatedColour":[2,"COLOUR_INFRARED",77]}"#,
      #"{"plainColour":"COLOUR_RED","repeatedColour":["COLOUR_GREEN","COLOUR_INFRARED",77]}"#
    ),
    (#"{"optionalInt32":0,"optionalString":"","plainInt32":0}"#, #"{"optionalInt32":0,"optionalString":""}"#),
    (
      #"{"plainInt32":null,"repeatedInt32":null,"mapInt32":null,"plainNested":null,"choiceInt32":null}"#,
      #"{}"#
    ),
    (
      #"{"plainNested":{"text":"a","up":{"plainInt32":1}},"optionalNested":{}}"#,
      #"{"plainNested":{"text":"a","up":{"plainInt32":1}},"optionalNested":{}}"#
    ),
    (
      #"{"mapInt64":{"10":"1","-2":2},"mapBool":{"true":false},"mapString":{"b":"1","a":"2"}}"#,
      #"{"mapInt64":{"-2":"2","10":"1"},"mapBool":{"true":false},"mapString":{"a":"2","b":"1"}}"#
    ),
    (#"{"choiceUint64":"5"}"#, #"{"choiceUint64":"5"}"#),
    (#"{"choiceInt32":1,"choiceString":null}"#, #"{"choiceInt32":1}"#),
    (#"{"choiceNull":null}"#, #"{"choiceNull":null}"#),
    (
      #"{"somethingElse":1,"fieldWithUnderscores":2,"UPPERName2x":3}"#,
      #"{"somethingElse":1,"fieldWithUnderscores":2,"UPPERName2x":3}"#
    ),
    (
      #"{"renamed":1,"field__with___underscores":2,"UPPER_name2x":3}"#,
      #"{"somethingElse":1,"fieldWithUnderscores":2,"UPPERName2x":3}"#
    ),
    // Well-known types.
    (#"{"knownTimestamp":"1972-01-01T10:00:20.021Z"}"#, #"{"knownTimestamp":"1972-01-01T10:00:20.021Z"}"#),
    (#"{"knownTimestamp":"1969-12-31T23:59:59.9+00:00"}"#, #"{"knownTimestamp":"1969-12-31T23:59:59.900Z"}"#),
    (#"{"knownTimestamp":"2024-02-29T00:30:00-08:30"}"#, #"{"knownTimestamp":"2024-02-29T09:00:00Z"}"#),
    (#"{"knownTimestamp":"0001-01-01T00:00:00Z"}"#, #"{"knownTimestamp":"0001-01-01T00:00:00Z"}"#),
    (
      #"{"knownTimestamp":"9999-12-31T23:59:59.999999999Z"}"#,
      #"{"knownTimestamp":"9999-12-31T23:59:59.999999999Z"}"#
    ),
    (#"{"knownDuration":"-0.5s"}"#, #"{"knownDuration":"-0.500s"}"#),
    (#"{"knownDuration":"3.000001s"}"#, #"{"knownDuration":"3.000001s"}"#),
    (#"{"knownDuration":"315576000000s"}"#, #"{"knownDuration":"315576000000s"}"#),
    (#"{"knownFieldMask":"fooBar,a.bC"}"#, #"{"knownFieldMask":"fooBar,a.bC"}"#),
    (#"{"knownFieldMask":""}"#, #"{"knownFieldMask":""}"#),
    (#"{"knownEmpty":{}}"#, #"{"knownEmpty":{}}"#),
    (
      #"{"knownInt64Value":"0","knownBoolValue":true,"knownBytesValue":"AQ"}"#,
      #"{"knownInt64Value":"0","knownBoolValue":true,"knownBytesValue":"AQ=="}"#
    ),
    (
      #"{"knownStringValue":"","knownDoubleValue":null,"knownUint32Value":3}"#,
      #"{"knownUint32Value":3,"knownStringValue":""}"#
    ),
    (#"{"knownStruct":{"b":[1,"x",null,{}],"a":true}}"#, #"{"knownStruct":{"a":true,"b":[1,"x",null,{}]}}"#),
    (
      #"{"knownValue":null,"manyValue":[null,1.5,[],{"k":null}],"knownListValue":[[]]}"#,
      #"{"knownValue":null,"knownListValue":[[]],"manyValue":[null,1.5,[],{"k":null}]}"#
    ),
    (#"{"knownAny":{}}"#, #"{"knownAny":{}}"#),
    (
      #"{"knownAny":{"value":"1.5s","@type":"type.googleapis.com/google.protobuf.Duration"}}"#,
      #"{"knownAny":{"@type":"type.googleapis.com/google.protobuf.Duration","value":"1.500s"}}"#
    ),
    (
      #"{"knownAny":{"@type":"x/varve.testing.Everything.Nested","number":4}}"#,
      #"{"knownAny":{"@type":"x/varve.testing.Everything.Nested","number":4}}"#
    ),
  ]

  @Test func writesTheCanonicalMapping() throws {
    let words = Self.readings.map { "json \(ByteBuffer($0.0).peerWord)\n" }.joined()
    let answers = try ProtobufPeers.python(words)
    #expect(answers.count == Self.readings.count)
    for ((json, expected), answer) in zip(Self.readings, answers) {
      guard answer != "no" else {
        Issue.record("the peer refuses \(json)")
        continue
      }
      let message = try Everything(serializedBytes: ByteBuffer(peerWord: answer))
      #expect(try TestTypes.jsonString(message) == expected, "\(json)")
    }
  }

  /// The shortest digits of the largest float are slightly more than its value as a double.
  @Test func writesTheLargestFloat() throws {
    var message = Everything()
    message.plainFloat = .greatestFiniteMagnitude
    #expect(try TestTypes.jsonString(message) == #"{"plainFloat":3.4028235e+38}"#)
  }

  @Test func writesByTheOptions() throws {
    var message = Varve_Testing_Little()
    message.plainInt32 = 1
    var options = ProtobufDynamicJSONOptions()
    options.preserveProtoFieldNames = true
    #expect(try TestTypes.jsonString(message, options: options) == #"{"plain_int32":1}"#)
    options.includeDefaultValues = true
    #expect(
      try TestTypes.jsonString(message, options: options)
        == #"{"plain_int32":1,"plain_string":"","repeated_nested":[]}"#
    )
    var colour = Everything()
    colour.plainColour = .red
    options = .init()
    options.alwaysPrintEnumsAsInts = true
    #expect(try TestTypes.jsonString(colour, options: options) == #"{"plainColour":1}"#)
    #expect(
      try TestTypes.jsonString(colour, style: .pretty(indent: 2), options: options)
        == "{\n  \"plainColour\": 1\n}")
  }

  private func duration(_ seconds: Int64, _ nanos: Int32) -> Google_Protobuf_Duration {
    var duration = Google_Protobuf_Duration()
    duration.seconds = seconds
    duration.nanos = nanos
    return duration
  }

  /// Messages without an exact JSON form are errors.
  @Test func refusesWhatJSONCannotSay() throws {
    var timestamp = Google_Protobuf_Timestamp()
    timestamp.seconds = 253_402_300_800
    var negative = Google_Protobuf_Timestamp()
    negative.nanos = -1
    var mask = Google_Protobuf_FieldMask()
    mask.paths = ["fooBar"]
    var badMask = Google_Protobuf_FieldMask()
    badMask.paths = ["foo_2"]
    var infinite = Google_Protobuf_Value()
    infinite.numberValue = .infinity
    var unknown = Google_Protobuf_Any()
    unknown.typeURL = "x/nobody.Knows"
    var broken = Google_Protobuf_Any()
    broken.typeURL = "x/google.protobuf.Duration"
    broken.value = ByteBuffer([0x08])
    var deep = Google_Protobuf_Value()
    for _ in 0..<600 {
      var list = Google_Protobuf_ListValue()
      list.values = [deep]
      deep = Google_Protobuf_Value()
      deep.listValue = list
    }
    let messages: [any Message] = [
      timestamp, negative, mask, badMask, infinite, Google_Protobuf_Value(), unknown, broken, deep,
      duration(1, -1), duration(0, 1_000_000_000), duration(.min, 0), duration(0, .min),
    ]
    for message in messages {
      #expect(throws: ProtobufDynamicError.self, "\(message)") { try TestTypes.jsonString(message) }
    }
  }

  @Test func packsAndUnpacksAny() throws {
    let any = try Google_Protobuf_Any(packing: duration(2, 0))
    #expect(any.typeURL == "type.googleapis.com/google.protobuf.Duration")
    #expect(any.holds(Google_Protobuf_Duration.self) && !any.holds(Google_Protobuf_Timestamp.self))
    #expect(try any.unpack(Google_Protobuf_Duration.self) == duration(2, 0))
    #expect(try any.unpack(Google_Protobuf_Timestamp.self) == nil)
  }
}
