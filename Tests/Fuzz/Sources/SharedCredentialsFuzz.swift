import S3

/// AWS's shared credentials file: its settings, written again, are read as the same.
let sharedCredentialsFuzz = FuzzTarget(name: "shared-credentials") { bytes in
  let file = SharedCredentials(parsing: String(decoding: bytes, as: UTF8.self))
  var text = ""
  for (profile, settings) in file.profiles {
    text += "[\(profile)]\n"
    for (name, value) in settings { text += "\(name)=\(value)\n" }
  }
  law(SharedCredentials(parsing: text) == file, "written and read, it is another one")
}
