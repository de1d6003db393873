import Bangumi
public import BangumiWorkers
public import GRPC
import Observability
public import Runtime

/// Bangumi's older gRPC service for timeline entries, defined in Schemas/bangumi/timeline.proto.
public struct TimelineService: Sendable {
  private let store: MySQLTimeline
  private let loop: EventLoop
  private let time: any TimeSource

  /// - Parameter loop: the loop of the store's connection.
  public init(_ store: MySQLTimeline, on loop: EventLoop, time: any TimeSource) {
    self.store = store
    self.loop = loop
    self.time = time
  }

  public var service: GRPCService { Api_V1_TimeLineService.service(self) }

  private func add(_ user: UInt64, _ kind: TimelineAction.Kind) async throws(GRPCStatus) {
    let action = TimelineAction(
      user: Int64(clamping: user), createdAt: time.wall.milliseconds / 1000, source: 5, kind: kind)
    do {
      let rules = try TimelineServiceRules(action)
      try await loop.run { [store, provenance = Provenance.current] in
        try await provenance.bind { try await store.apply(rules, of: action.user) }
      }
    } catch {
      // The clients know no other codes.
      throw GRPCStatus(.unknown, "\(error)")
    }
  }
}

extension TimelineService: Api_V1_TimeLineServiceProvider {
  func hello(_ request: Api_V1_HelloRequest, _ call: GRPCCall) async throws(GRPCStatus)
    -> Api_V1_HelloResponse
  {
    var response = Api_V1_HelloResponse()
    response.message = "hello from \(request.name)"
    return response
  }

  func subjectCollect(
    _ request: Api_V1_SubjectCollectRequest, _ call: GRPCCall
  ) async throws(GRPCStatus) -> Api_V1_SubjectCollectResponse {
    try await add(
      request.userID,
      .subject(
        id: Int64(request.subject.id), type: Int64(request.subject.type),
        collection: Int64(request.collection),
        collectionID: Int64(clamping: request.collectionID), rate: Int64(request.rate),
        comment: request.comment))
    var response = Api_V1_SubjectCollectResponse()
    response.ok = true
    return response
  }

  func subjectProgress(
    _ request: Api_V1_SubjectProgressRequest, _ call: GRPCCall
  ) async throws(GRPCStatus) -> Api_V1_SubjectProgressResponse {
    try await add(
      request.userID,
      .progress(
        subject: Int64(request.subject.id), subjectType: Int64(request.subject.type),
        episodes: Int64(request.subject.epsTotal), volumes: Int64(request.subject.volsTotal),
        episodesUpdate: Int64(request.epsUpdate), volumesUpdate: Int64(request.volsUpdate)))
    var response = Api_V1_SubjectProgressResponse()
    response.ok = true
    return response
  }

  func episodeCollect(
    _ request: Api_V1_EpisodeCollectRequest, _ call: GRPCCall
  ) async throws(GRPCStatus) -> Api_V1_EpisodeCollectResponse {
    try await add(
      request.userID,
      .episode(
        subject: Int64(request.subject.id), subjectType: Int64(request.subject.type),
        id: Int64(request.last.id),
        status: 2))
    var response = Api_V1_EpisodeCollectResponse()
    response.ok = true
    return response
  }
}
