"""Help, manual pages, mistakes and the sources of the configuration."""

import re

import pytest

from ..harness import ROOT, run


def test_the_version_is_one_line(varve):
    assert re.fullmatch(r"varve \d+\.\d+\.\d+( \(quick build.*)?\n", varve.output("--version"))


@pytest.mark.parametrize("command", ["", "config", "config show", "serve"])
def test_help_begins_with_the_usage(varve, command):
    assert varve.output(f"{command} --help").startswith("Usage: varve ")


def test_help_shows_at_most_15_commands_first_and_the_others_in_groups(varve):
    lists = varve.output("--help").partition("\nCommands:\n")[2].partition("\n\nOptions:")[0].split("\n\n")
    groups = [re.findall(r"(?m)^  (\S+)", each) for each in lists]
    assert groups[0][0] == "serve" and groups[-1][-1] == "completions"
    assert max(map(len, groups)) <= 15


@pytest.mark.parametrize("shell", ["bash", "zsh", "fish"])
def test_completions_are_offered(varve, shell):
    script = varve.output(f"completions {shell}")
    assert "varve" in script and "config" in script


def test_every_command_has_a_manual_page_that_groff_accepts(varve, folder):
    varve.enter("man --directory man/man1")
    pages = list((folder / "man/man1").iterdir())
    assert {page.name for page in pages} >= {"varve.1", "varve-log.1", "varve-log-append.1", "varve-volume.1"}
    for page in pages:
        text = page.read_text("ascii")
        assert text.startswith('.TH "VARVE') and "\n.SH NAME\nvarve" in text, page
        assert set(re.findall(r"(?m)^\.(.?.?)", text)) <= {"TH", "SH", "PP", "TP", "nf", "fi"}, page
    assert run(["groff", "-man", "-ww", "-Tutf8", "-z", *pages]).stderr == ""


def test_one_manual_page_goes_to_standard_output(varve):
    page = varve.output("man log append")
    assert r"varve\-log\-append \- Append records to a topic" in page.splitlines() and r"\fB\-\-acks FILE\fR" in page
    assert r"\fB\-readMode=proxy\fR" in varve.output("man volume")
    assert "there is no command log nonsense" in varve.errors("man log nonsense", 64)


@pytest.mark.parametrize(
    "line, expected",
    [
        ("srve", "did you mean serve?"),
        ("config shwo", "did you mean show?"),
        ("config show --formt=json", "did you mean --format?"),
        ("", "needs a command"),
        ("nonsense --help", 'varve has no command "nonsense"'),
        ("log nonsense --help", 'varve log has no command "nonsense"'),
    ],
)
def test_a_mistake_is_answered_with_what_was_meant(varve, line, expected):
    result = varve.enter(line, code=64)
    assert expected in result.stderr + result.stdout


@pytest.mark.parametrize("command", ["config show", "serve"])
def test_every_mistake_in_the_file_is_reported_with_its_line_and_what_is_accepted(varve, folder, command):
    (folder / "varve.yaml").write_text("admin:\n  listn: 127.0.0.1:1\nlogging:\n  format: xml\nruntime: {loops: many}\n")
    errors = varve.errors(f"{command} --config varve.yaml", 78)
    for line, hint in {2: r"did you mean (admin\.)?listen\?", 4: "logfmt, json", 5: "an integer from 0 to 1024"}.items():
        assert re.search(rf"varve\.yaml:{line}:.*{hint}", errors)
    assert not varve.data.exists()


def test_later_sources_override_earlier_ones_and_are_named(varve, folder):
    (folder / "varve.yaml").write_text("runtime: {loops: 2}\nbackup: {keep: 3}")
    variables = {"VARVE_RUNTIME_LOOPS": 5, "VARVE_BACKUP_KEEP": 7}
    shown = varve.output("config show --config varve.yaml --set backup.keep=9", env=variables)
    assert re.search(r"runtime\.loops = 5 +# .*VARVE_RUNTIME_LOOPS", shown)
    assert re.search(r"backup\.keep = 9 +# .*--set", shown)


def test_the_documented_keys_are_those_of_the_schema(varve):
    line, page = "config schema --format markdown", "docs/reference/configuration-keys.md"
    assert varve.output(line) == (ROOT / page).read_text(), f"run: varve {line} > {page}"


def test_there_are_at_most_256_keys():
    keys = re.findall(r"(?m)^\| `([^`]+)`", (ROOT / "docs/reference/configuration-keys.md").read_text())
    assert {"data", "sync.http.listen", "tls[].key_file", "topics.<topic>.cleanup"} <= set(keys)
    assert len(keys) <= 256, "a limit that no operator has to tune is a constant"


def test_the_commands_in_the_banner_work_beside_the_node(varve, folder):
    with open(folder / "banner", "w") as output:
        node = varve.background(f"serve --data elsewhere --set admin.listen=127.0.0.1:{varve.admin_port}", stdout=output)
    banner = node.wait_until("the banner", lambda: "Stop with Ctrl-C" in (text := (folder / "banner").read_text()) and text)
    commands = re.findall(r"(?m)^  (.*)", banner.partition("Try in")[2])
    assert f"http://127.0.0.1:{varve.admin_port}/" in banner and len(commands) == 4
    assert "sign-in#" not in banner, "a file has other readers than the owner"
    for command in commands:
        run(["sh", "-c", command], cwd=folder)
    node.stop()
