import HTTPServer

/// The schemas of revisions.
enum RevisionSchemas {
  private static let text: OpenAPISchema = EntitySchemas.text
  private static let integer: OpenAPISchema = EntitySchemas.integer

  private static let creator: OpenAPISchema = EntitySchemas.creator
  private static let properties: [OpenAPISchema.Property] = [
    .required("id", integer), .required("type", integer, "The kind of change."),
    .optional("creator", creator),
    .required("summary", text), .required("created_at", EntitySchemas.time),
  ]
  /// A revision without its contents, as lists have it.
  static let revision: OpenAPISchema = EntitySchemas.record("Revision", properties)

  private static func revision(_ name: String, with data: OpenAPISchema) -> OpenAPISchema {
    .named(name, .allOf([revision, .object([.optional("data", data)])]))
  }

  private static let image: OpenAPISchema = EntitySchemas.record("RevisionExtra", [.optional("img", text)])

  private static let professions: OpenAPISchema = EntitySchemas.record(
    "PersonRevisionProfession",
    [
      .optional("producer", text), .optional("mangaka", text), .optional("artist", text),
      .optional("seiyu", text), .optional("writer", text), .optional("illustrator", text),
      .optional("actor", text),
    ])
  private static let personData: OpenAPISchema = EntitySchemas.record(
    "PersonRevisionDataItem",
    [
      .required("prsn_infobox", text), .required("prsn_summary", text), .required("profession", professions),
      .required("extra", image), .required("prsn_name", text),
    ])
  static let person: OpenAPISchema = revision("PersonRevision", with: .dictionary(of: personData))

  private static let characterData: OpenAPISchema = EntitySchemas.record(
    "CharacterRevisionDataItem",
    [
      .required("infobox", text), .required("summary", text), .required("name", text),
      .required("extra", image),
    ])
  static let character: OpenAPISchema = revision("CharacterRevision", with: .dictionary(of: characterData))

  private static let subjectData: OpenAPISchema = EntitySchemas.record(
    "SubjectRevisionData",
    [
      .required("field_eps", integer), .required("field_infobox", text), .required("field_summary", text),
      .required("name", text), .required("name_cn", text), .required("platform", integer),
      .required("subject_id", integer), .required("type", integer), .required("type_id", integer),
      .required("vote_field", text),
    ])
  static let subject: OpenAPISchema = revision("SubjectRevision", with: subjectData)

  /// Of an episode.
  static let detailed: OpenAPISchema = EntitySchemas.record(
    "DetailedRevision", properties, [.optional("data", .object([]), "By revision id.")])
}
