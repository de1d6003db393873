import Commands
import WebConsole

// The commands are a library so that tests can import them: a test program cannot contain Swift's runtime, as this one does.
@main
struct Main {
  static func main() async { await Varve.main(console: { WebConsole($0) }) }
}
