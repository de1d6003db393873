"""Debian's Chromium, driven by Playwright."""

import contextlib
import shutil

from ..harness import PATIENCE

WIDE, NARROW = {"width": 1440, "height": 900}, {"width": 390, "height": 844}


@contextlib.contextmanager
def chromium():
    """While it runs, its event loop occupies the thread, so `asyncio.run` needs another."""
    # `make test` does not install it.
    from playwright.sync_api import expect, sync_playwright

    expect.set_options(timeout=PATIENCE * 1000)
    with sync_playwright() as playwright:
        options = ["--no-proxy-server", "--disable-gpu", "--font-render-hinting=none", "--disable-lcd-text"]
        yield playwright.chromium.launch(executable_path=shutil.which("chromium-headless-shell"), args=options)


@contextlib.contextmanager
def open_page(browser, **options):
    """A page with its own cookies. It fails at the end if its list `errors` is not empty.

    That has the errors of scripts and the violations of the security policy, which include every request to another host.
    """
    context, errors = browser.new_context(**{"viewport": WIDE} | options), []
    context.set_default_timeout(PATIENCE * 1000)

    def note(message):
        # Refused forms and stopped nodes are what many tests are about.
        is_request = message.text.startswith("Failed to load resource")
        is_missing_asset = "404" in message.text and "/assets/" in message.location["url"]
        if message.type == "error" and (is_missing_asset or not is_request):
            errors.append(f"{message.text} ({message.location['url']})")

    context.on("console", note)
    context.on("weberror", lambda event: errors.append(event.error.stack or event.error.message))
    with contextlib.closing(context):
        page = context.new_page()
        page.errors = errors
        yield page
    assert not errors, errors
