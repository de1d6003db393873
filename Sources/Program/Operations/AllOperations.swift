extension OperatedNode {
  /// The operations of the admin API. Those of a feature that is off are there too, so that they can say so.
  static var operations: [AnyNodeOperation] {
    let groups: [[AnyNodeOperation]] = [
      NodeOperations.all, MonitoringOperations.all,
      TopicOperations.all, RecordOperations.all, SearchOperations.all, UsageOperations.all,
      ConsumerOperations.all, ErasureOperations.all,
      ReplicationOperations.all,
      ProjectionOperations.all, HistoryOperations.all, VolumeOperations.all, [VolumeReports.report],
      ClusterOperations.all,
      AccessOperations.all, SessionOperations.all,
      DeclaredOperations.all,
      SyncOperations.all, SyncStatusOperations.all,
      BangumiOperations.all,
      CaptureOperations.all, WorkerOperations.all,
      FilesOperations.all, ContentOperations.all, TreeOperations.all, UploadOperations.all,
      QueryOperations.all,
      BridgeOperations.all,
      [BackupOperations.create, RecoveryOperations.complete],
    ]
    return Array(groups.joined())
  }
}
