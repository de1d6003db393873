"""The relative links of the documentation lead to files and headings that exist, and the index names every page."""

import re

from ..harness import ROOT, run

INDEX = ROOT / "docs/README.md"
DOCS = sorted((ROOT / "docs").rglob("*.md"))


def prose(page):
    return re.sub(r"(?ms)^ *```.*?^ *```", "", page.read_text())


def links(page):
    """The file and the anchor of each relative link."""
    text = re.sub(r"`[^`\n]*`", "", prose(page))
    for path, anchor in re.findall(r"\]\((?!\w+:)([^)#]*)#?([^)]*)\)", text):
        yield (page.parent / path).resolve() if path else page, anchor


def anchors(page):
    """The anchors that GitHub makes of the headings."""
    return {re.sub(r"[^\w -]", "", title.lower()).replace(" ", "-") for title in re.findall(r"(?m)^#+ (.*)", prose(page))}


def test_links_resolve():
    broken = [
        f"{page.relative_to(ROOT)}: {target}#{anchor}"
        for page in [ROOT / "README.md", ROOT / "CONTRIBUTING.md", *DOCS]
        for target, anchor in links(page)
        if not target.exists() or (anchor and anchor not in anchors(target))
    ]
    assert broken == []


def test_index_names_every_page():
    assert set(DOCS) - {target for target, _ in links(INDEX)} == {INDEX}


def test_files_of_ops_are_named_and_those_named_exist():
    patterns = {name for page in DOCS for name in re.findall(r"`(ops/[\w.@/*{},-]+)`", prose(page))}
    named = set(run(["bash", "-c", f"echo {' '.join(patterns)}"], cwd=ROOT).stdout.split())
    assert [name for name in named if not (ROOT / name).exists()] == []
    files = {
        str(path.relative_to(ROOT)) for path in (ROOT / "ops").rglob("*") if path.is_file() and path.parent.name != "secrets"
    }
    assert files - named == set(), "docs/internals/packaging.md lists them"
