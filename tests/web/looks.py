"""What the looks at the web manager with a real browser have in common."""

import os
import pathlib
import time

from playwright.sync_api import Error, expect

PHONE = {"width": 360, "height": 740}
DESK = {"width": 1440, "height": 900}
QUIET = [
    "--disable-gpu",  # machines that run tests have none, and one would be emulated
    "--disable-quic",
    "--no-first-run",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
]
# Milliseconds that any one step may take. Beside the clusters of other tests, a page can need 15 s to load.
PATIENCE = 90_000

expect.set_options(timeout=PATIENCE)


def new_context(browser, **options):
    context = browser.new_context(**options)
    context.set_default_timeout(PATIENCE)
    return context


def say(words):
    print(words, flush=True)


def screenshot(page, path):
    """Only for a person who has asked for screenshots: they are slow, and no test reads them."""
    if "TASUKI_SCREENSHOTS" in os.environ:
        page.screenshot(path=path, full_page=True)


def fits(page, what):
    wide = page.evaluate("document.documentElement.scrollWidth - document.documentElement.clientWidth")
    assert wide <= 0, f"{what} is {wide} pixels too wide"


def axe():
    """The accessibility checker, where it could be fetched."""
    try:
        import axe_playwright_python
    except ImportError:
        say("skipped in part, because axe-core is not there")
        return None
    return (pathlib.Path(axe_playwright_python.__file__).parent / "axe.min.js").read_text()


def findings(page, checker):
    """What it finds on a page: a line each."""
    page.evaluate(checker)
    found = page.evaluate("axe.run({ resultTypes: ['violations'], rules: { 'target-size': { enabled: true } } })")
    return [
        f"{one['id']} ({one['impact']}): {node['html'][:160]}: {node['failureSummary'].splitlines()[-1].strip()}"
        for one in found["violations"]
        for node in one["nodes"][:3]
    ]


def look_at_pages(browser, cookie, base, paths, folder):
    """Each page, on a phone and on a desk, light and dark, with and without scripts."""
    checker, wrong = axe(), []
    variants = [
        ("desk", DESK, "light", True),
        ("phone-dark", PHONE, "dark", True),
        ("plain", PHONE, "light", False),
    ]
    if "TASUKI_WHOLE" in os.environ or "TASUKI_SCREENSHOTS" in os.environ:
        variants += [("phone", PHONE, "light", True), ("desk-dark", DESK, "dark", True)]
    for name, size, scheme, scripts in variants:
        context = new_context(
            browser,
            extra_http_headers={"Cookie": cookie},
            viewport=size,
            color_scheme=scheme,
            java_script_enabled=scripts,
        )
        page = context.new_page()
        page.on("console", lambda message: wrong.append(message.text) if message.type == "error" else None)
        page.on("pageerror", lambda error: wrong.append(str(error)))
        for path in paths:
            answer = page.goto(base + path)
            assert answer.status == 200, f"{path}: {answer.status}"
            expect(page.locator("#top")).to_contain_text("confirmed by a quorum")
            fits(page, f"{path} ({name})")
            shown = path.strip("/").replace("/", "-").replace("?", "-") or "now"
            screenshot(page, folder / f"{shown}-{name}.png")
            if name == "desk" and path in ("/", "/monitors", "/mirrors"):
                # As somebody sees it who sees no colours.
                page.evaluate("document.documentElement.style.filter = 'grayscale(1)'")
                screenshot(page, folder / f"{shown}-grey.png")
                page.evaluate("document.documentElement.style.filter = ''")
            if scripts and checker:
                wrong += [f"{path} ({name}): {one}" for one in findings(page, checker)]
        context.close()
    assert not wrong, "\n".join(dict.fromkeys(wrong))
    say("every page fits a phone and a desk" + (", and axe finds nothing" if checker else ""))


def open_soon(page, link):
    """A server that has just joined listens as soon as it has read its addresses in the registry."""
    end = time.monotonic() + 20
    while True:
        try:
            return page.goto(link)
        except Error:
            if time.monotonic() > end:
                raise
            page.wait_for_timeout(100)


def log_in(page, link):
    open_soon(page, link)
    expect(page.get_by_role("button", name="Log in")).to_be_focused()
    page.keyboard.press("Enter")
    page.wait_for_url(lambda url: "/login/" not in url)
    expect(page.get_by_role("heading", name="Overview")).to_be_visible()


def cookie_of(context):
    return "; ".join(f"{one['name']}={one['value']}" for one in context.cookies())


def press(page, name):
    """Goes to what is called so by Tab alone, and presses Enter."""
    for _ in range(200):
        page.keyboard.press("Tab")
        at = page.evaluate("document.activeElement.ariaLabel || document.activeElement.textContent.trim()")
        if at == name:
            page.keyboard.press("Enter")
            return
    raise AssertionError(f"Tab never comes to {name!r}")
