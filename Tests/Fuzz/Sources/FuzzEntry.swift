// libFuzzer calls the target that VARVE_FUZZ_TARGET names. A target may refuse its bytes; it must never crash, hang or allocate
// without bound. What it accepts has to survive a round trip: decode, encode, decode again.

import Glibc

/// A decoder under fuzz.
struct FuzzTarget: Sendable {
  let name: String
  /// Takes the bytes; a precondition failure is a finding.
  let run: @Sendable (UnsafeRawBufferPointer) -> Void
}

/// Every target there is. `VARVE_FUZZ_TARGET=list` prints their names.
let allTargets: [FuzzTarget] = [
  accessTokenFuzz,
  accessControlListFuzz,
  adminRequestFuzz,
  appliedRangeFuzz,
  baselineRowsFuzz,
  backupManifestFuzz,
  base58Fuzz,
  base64Fuzz,
  binlogFuzz,
  bootstrapFuzz,
  dumpFuzz,
  declarationFuzz, declaredRecordsFuzz,
  cborCodableFuzz,
  cborFuzz,
  chunkFileFuzz,
  packFuzz,
  chunkIndexFuzz,
  chunkManifestFuzz,
  commandLineFuzz,
  configurationEnvironmentFuzz,
  configurationFuzz,
  consoleMarkupFuzz,
  contentDecodingFuzz,
  cookiesFuzz,
  damageListFuzz,
  debeziumChangeFuzz,
  didKeyFuzz,
  diskMarkerFuzz,
  ecdsaSignatureFuzz,
  erasureVolumeFuzz,
  eventEncoderFuzz,
  eventFieldsFuzz,
  exportLineFuzz,
  fileUserFuzz,
  filesHTTPFieldsFuzz,
  forwardedMessageFuzz,
  signInFuzz,
  hexFuzz,
  http1ChunkedFuzz,
  http1RequestFuzz,
  http1ResponseFuzz,
  httpFieldsFuzz,
  httpSignatureFuzz,
  http2ClientFuzz,
  http2ServerFuzz,
  imageHeaderFuzz,
  jsonFuzz,
  jsonWebTokenFuzz,
  jwkFuzz,
  kafkaLogFuzz,
  kafkaRecordFuzz,
  kafkaRequestFuzz,
  libp2pUpgradeFuzz,
  lockHolderFuzz,
  logCopyFuzz,
  logSideFilesFuzz,
  membershipFuzz,
  chunkMessageFuzz,
  multipartFuzz,
  needleFuzz,
  needleVolumeFuzz,
  notationFuzz,
  peerAddressFuzz,
  phpValueFuzz,
  protobufDynamicFuzz,
  protobufFuzz,
  queryCSVFuzz,
  queryJSONFuzz,
  rangesFuzz,
  recordBatchFuzz,
  recordQueryFuzz,
  redisReplyFuzz,
  replicationFuzz,
  segmentFuzz,
  tableStatementFuzz,
  timelineActionFuzz,
  codeTablesFuzz,
  uuidFuzz,
  samplesFuzz,
  telemetryFuzz,
  shardChecksumsFuzz,
  sharedCredentialsFuzz,
  syncConnectionFuzz,
  syncFrameFuzz,
  tlsPreSharedKeyFileFuzz,
  tlsServerFuzz,
  sqlFuzz,
  tablesRequestFuzz,
  tomlFuzz,
  trialAccountsFuzz,
  ucanFuzz,
  varintFuzz,
  volumeInfoFuzz,
  volumePathFuzz,
  volumeRangeFuzz,
  webDAVXMLFuzz,
  webSocketFramesFuzz,
  webSocketHandshakeFuzz,
  wikiTextFuzz,
  wormFSConfigurationFuzz,
  xmlFuzz,
  yamuxFuzz,
]

@main enum Fuzz {
  static func main() {
    let wanted = getenv("VARVE_FUZZ_TARGET").map { String(cString: $0) } ?? "list"
    guard let target = allTargets.first(where: { $0.name == wanted }) else {
      for target in allTargets { print(target.name) }
      exit(wanted == "list" ? 0 : 64)
    }
    chosen = target
    var count = CommandLine.argc
    var arguments = Optional(CommandLine.unsafeArgv)
    exit(runFuzzer(&count, &arguments, runTarget))
  }
}

/// Set once, before libFuzzer starts.
nonisolated(unsafe) private var chosen = allTargets[0]

/// Has this name because the linker also finds libFuzzer's own `main`, which calls it.
@_cdecl("LLVMFuzzerTestOneInput")
func runTarget(_ bytes: UnsafePointer<UInt8>?, _ count: Int) -> Int32 {
  chosen.run(UnsafeRawBufferPointer(start: bytes, count: count))
  return 0
}

/// libFuzzer's loop. It calls `run` with bytes that it made up, on this thread.
@_extern(c, "LLVMFuzzerRunDriver")
private func runFuzzer(
  _ count: UnsafeMutablePointer<Int32>,
  _ arguments: UnsafeMutablePointer<UnsafeMutablePointer<UnsafeMutablePointer<CChar>?>?>,
  _ run: @convention(c) (UnsafePointer<UInt8>?, Int) -> Int32
) -> Int32
