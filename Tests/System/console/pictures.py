"""`make console-pictures`: the pictures for the documentation or, given a folder, every page in every look."""

import re
import sys
import tempfile
from pathlib import Path

from ..harness import ROOT, Node
from .browser import NARROW, WIDE, chromium, open_page
from .client import Client, url
from .data import start_full_node


def take_all(page, node, folder):
    for found in Client(node).crawl():
        page.goto(found.url)
        name = re.sub(r"\W+", "-", found.url.removeprefix(url(node)))[:60] or "overview"
        for size in WIDE, NARROW:
            for theme in "light", "dark":
                page.set_viewport_size(size)
                page.emulate_media(color_scheme=theme)
                page.screenshot(path=folder / f"{name}-{size['width']}-{theme}.png", full_page=True)


def main(target=None):
    with (
        tempfile.TemporaryDirectory(prefix="varve-") as folder,
        start_full_node(Path(folder)) as node,
        chromium() as browser,
        open_page(browser) as page,
    ):
        if target:
            take_all(page, node, Path(target, "full"))
            with Node(Path(folder, "empty")).start() as empty:
                take_all(page, empty, Path(target, "empty"))
        else:
            page.goto(url(node))
            page.screenshot(path=ROOT / "docs/guides/console/overview.png")


if __name__ == "__main__":
    main(*sys.argv[1:])
