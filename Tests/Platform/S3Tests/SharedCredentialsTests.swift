import S3
import Testing

/// AWS's shared credentials file.
@Suite struct SharedCredentialsTests {
  @Test func readsKeysOfProfiles() {
    let file = SharedCredentials(
      parsing: """
        # A comment = ignored
        [default]
        aws_access_key_id = A
        AWS_SECRET_ACCESS_KEY=a=/+b==
        region = eu-west-1

        [ other ]\r
          aws_access_key_id=B\r
        ; aws_access_key_id=C
        aws_secret_access_key = b
        aws_session_token = t
        [incomplete]
        aws_access_key_id = D
        """)
    #expect(file.key(of: "default")?.id == "A" && file.key(of: "default")?.sessionToken == nil)
    #expect(file.profiles["default"]?["aws_secret_access_key"] == "a=/+b==")
    #expect(file.key(of: "other")?.id == "B" && file.key(of: "other")?.sessionToken == "t")
    #expect(file.key(of: "incomplete") == nil && file.key(of: "missing") == nil)
  }

  @Test(arguments: [
    "", "[", "[]", "]", "aws_access_key_id = a\naws_secret_access_key = b", "[default", "[default]\n=\n==\n",
    "[default]\naws_access_key_id\naws_secret_access_key",
    "[default]\naws_access_key_id =\naws_secret_access_key =",
    "\0[default]", "[default]\n#aws_access_key_id = a\naws_secret_access_key = b",
  ]) func findsNoKeyInMalformedFiles(_ text: String) {
    #expect(SharedCredentials(parsing: text).key(of: "default") == nil)
  }
}
