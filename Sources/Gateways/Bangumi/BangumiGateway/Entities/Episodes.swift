import Bangumi
import JSON

/// An episode, from a row of `chii_episodes`.
struct Episode {
  static let columns: TableQuery = """
    ep_id, ep_subject_id, ep_sort, ep_type, ep_disc, ep_name, ep_name_cn, ep_duration, ep_airdate, ep_comment, ep_desc, ep_ban
    """

  let row: Row

  var id: Int64 { row.number(.ep_id) }
  var subject: Int64 { row.number(.ep_subject_id) }
  var isMain: Bool { row.number(.ep_type) == 0 }

  /// - Parameter first: the number of the subject's first main episode.
  func write(first: Float, to writer: inout JSONWriter) {
    let sort = row.float(.ep_sort)
    let duration = row.text(.ep_duration)
    writer.beginObject()
    writer.member("airdate", row.text(.ep_airdate))
    writer.member("name", row.text(.ep_name))
    writer.member("name_cn", row.text(.ep_name_cn))
    writer.member("duration", duration)
    writer.member("desc", row.text(.ep_desc))
    writer.member("ep", float: isMain ? sort - first + 1 : 0)
    writer.member("sort", float: sort)
    writer.member("id", id)
    writer.member("subject_id", subject)
    writer.member("comment", row.number(.ep_comment))
    writer.member("type", row.number(.ep_type))
    writer.member("disc", row.number(.ep_disc))
    writer.member("duration_seconds", EpisodeDuration.seconds(duration))
    writer.endObject()
  }
}
