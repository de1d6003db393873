import Core
import Damage

let damageListFuzz = FuzzTarget(name: "damage-list") { bytes in
  // The fuzzer would not guess a checksum, so the input is also tried as a line with a valid one.
  let input = ByteBuffer(copying: bytes)
  var line = ByteBuffer(String(CRC32.checksum(of: input.readable), radix: 16) + " ")
  line.append(input)
  for file in [input, line] {
    let list = DamageList.parse(file).list
    law(DamageList.parse(list.encoded()) == (list, 0), "a list survives a round trip")
  }
}
