import Etcd
import TLS

extension EtcdServerSettings {
  /// The TLS settings of a client that uses this member's certificate.
  var clientTLS: TLSClientConfiguration {
    var configuration = TLSClientConfiguration(trust: .authorities(file: authorityFile))
    configuration.identity = identity
    return configuration
  }
}
