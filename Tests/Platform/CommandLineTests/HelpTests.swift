import CommandLine
import Testing

@Suite("Help pages") struct HelpTests {
  @Test func commandPage() throws {
    let expected = """
      Usage: varve config show [OPTIONS]

      Print the effective configuration. Every key is printed with its value and where
      that came from. Secrets are masked.

      Options:
        -c, --config PATH           The configuration file. (or VARVE_CONFIG)
            --set KEY=VALUE         Sets a key of the configuration. (may be repeated)
        -f, --format table|yaml|json
                                    How to print it. (one of table, yaml, json;
                                    default: table)
        -q, --quiet                 Leaves out defaults.
            --[no-]pager            Shows it page by page. (default: on)
            --color WHEN            When to use colour. (one of auto, always, never;
                                    default: auto)
        -h, --help                  Show this page.
            --version               Show the version.

      Environment:
        VARVE_CONFIG   Default for --config.
        VARVE_ANY_KEY  Sets a key.
        NO_COLOR       If not empty, colour is off unless --color always.

      Examples:
        varve config show --format yaml
            Prints a file that could be loaded again.

      Exit codes:
        0   success
        64  invalid arguments
        78  invalid configuration

      """
    #expect(try #require(fixture.helpPage(["config", "show"])).text(width: 80) == expected)
  }

  @Test func groupPage() throws {
    let expected = """
      Usage: varve COMMAND [OPTIONS]

      An event-sourced store. It keeps everything.

      Commands:
        config       Check and print the configuration.
        copy         Copy files.
        crash        Fail in an unexpected way.
        completions  Print the shell completion script.

      Options:
            --color WHEN  When to use colour. (one of auto, always, never; default:
                          auto)
        -h, --help        Show this page.
            --version     Show the version.

      Environment:
        VARVE_ANY_KEY  Sets a key.
        NO_COLOR       If not empty, colour is off unless --color always.

      Exit codes:
        0   success
        1   the health check failed
        3   problems were found
        4   data is lost
        64  invalid arguments
        65  invalid or corrupt input data
        69  service unavailable
        70  internal error
        73  cannot create output file
        74  input/output error
        75  temporary failure, retry later
        77  permission denied
        78  invalid configuration

      See varve COMMAND --help for each command.

      """
    #expect(try #require(fixture.helpPage([])).text(width: 80) == expected)
  }

  @Test func usageShowsRequiredOptionsAndPositionals() throws {
    let text = try #require(fixture.helpPage(["copy"])).text(width: 80)
    #expect(text.hasPrefix("Usage: varve copy --password N [OPTIONS] FROM TO...\n"))
    #expect(text.contains("\n      --password N  A digit. (an integer from 1 to 9; required; or\n"))
    #expect(text.contains("\nArguments:\n  FROM  What to copy.\n  TO    Where to.\n"))
  }

  @Test(arguments: [1, 40, 60, 80, 100, 100_000] as [Int])
  func wrapsLinesToWidth(width: Int) throws {
    let allowed = min(max(width, CommandLineLimits.helpWidthMinimum), CommandLineLimits.helpWidthMaximum)
    for names in [[], ["config"], ["config", "show"], ["copy"], ["crash"], ["completions"]] {
      let lines = try #require(fixture.helpPage(names)).text(width: width).split(separator: "\n")
      // Command lines of examples are not wrapped, so that they can be copied.
      for line in lines where line.count > allowed {
        #expect(line.hasPrefix("  varve ") || line.hasPrefix("  source "), "\(line)")
      }
    }
  }

  @Test func headingsAreBoldInColour() throws {
    let text = try #require(fixture.helpPage(["copy"])).text(width: 80, hasColor: true)
    #expect(text.hasPrefix("\u{1B}[1mUsage:\u{1B}[0m varve copy"))
    #expect(text.contains("\n\u{1B}[1mOptions:\u{1B}[0m\n"))
  }

  @Test func unknownCommandHasNoPage() {
    #expect(fixture.helpPage(["nothing"]).map { $0.text(width: 80) } == nil)
  }
}
