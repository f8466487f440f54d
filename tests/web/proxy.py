"""The web manager behind nginx, and its builder when the server dies: proxy.py BROWSER LINK FOLDER DIRECT ADDRESS

LINK leads to the proxy, and DIRECT is the URL of the server behind it. ADDRESS is free for a new group.
"""

import pathlib
import re
import sys

from looks import (
    DESK,
    PHONE,
    QUIET,
    axe,
    findings,
    fits,
    log_in,
    new_context,
    say,
    screenshot,
)
from playwright.sync_api import Page, expect, sync_playwright

# A live update inserts a row above the focused one, and moves another into a new table body.
UPDATE = """() => {
  const row = (name, state) => `<tr><th><a href="/${name}">${name}</a><td>${state}<details><summary>why</summary></details>`;
  const all = (rows, state) => `<input name=q><pre>${state.repeat(999)}</pre><table>${rows}</table>`;
  const part = document.body.appendChild(document.createElement("section"));
  part.innerHTML = all(row("a", "up") + row("b", "up"), "up");
  const find = (selector) => part.querySelector(selector);
  find("input").value = "typed";
  find("pre").scrollLeft = 50;
  find("tr:last-child details").open = true;
  find("a[href='/b']").focus();
  const seen = () => [
    document.activeElement.textContent, find("input").value, find("pre").scrollLeft,
    [...part.querySelectorAll("tr:has([open]) a")].map((link) => link.textContent).join(), find("table").textContent,
  ];
  update(part, all(row("new", "up") + row("a", "up") + row("b", "down"), "down"));
  const first = seen();
  update(part, all(`<tbody>${row("a", "up")}<tbody>${row("b", "up")}`, "up"));
  return [first, seen()];
}"""


def keeps_the_focus(page: Page, base: str) -> None:
    page.goto(base + "/group/demo")
    expect(page.locator("#live[data-ready]")).to_be_attached()
    expect(page.locator("#how")).to_contain_text("Online")
    page.get_by_role("link", name="Stop demo").first.focus()
    other = page.context.new_page()
    other.goto(base + "/plan?do=stop&group=demo")
    other.get_by_role("button", name="Stop demo").click()
    other.wait_for_url("**/group/demo")
    other.close()
    expect(page.get_by_role("link", name="Start demo", exact=True).first).to_be_visible()
    assert page.evaluate("document.activeElement.tagName") == "SECTION", "another control has taken the focus"
    seen = page.evaluate(UPDATE)
    assert seen == [["b", "typed", 50, "b", "newupwhyaupwhybdownwhy"], ["b", "typed", 50, "b", "aupwhybupwhy"]], seen
    say("forms and live updates pass the proxy, and keep focus, input, scroll position and details")


def press(page: Page, name: str) -> None:
    page.get_by_role("button", name=re.compile(f"^{name}")).first.click()
    expect(page.locator("#build[inert]")).to_have_count(0)


def adds_a_service(page: Page, base: str, address: str, folder: pathlib.Path) -> None:
    """Three clicks and two fields."""
    page.goto(base + "/config/build")
    page.screenshot(path=folder / "build-templates.png")
    press(page, "Any program")
    page.get_by_label("Floating IP address").fill(address)
    page.get_by_label("Command").fill("/bin/sleep 1000")
    expect(page.locator("#preview")).to_contain_text('start = "/bin/sleep 1000"')
    checker = axe()
    for name, size in [("phone", PHONE), ("desk", DESK)]:
        page.set_viewport_size({"width": size["width"], "height": size["height"]})
        fits(page, "the template")
        screenshot(page, folder / f"build-template-{name}.png")
    assert not checker or not (wrong := findings(page, checker)), wrong
    press(page, "Add and review")
    screenshot(page, folder / "build-template-plan.png")
    expect(page.locator(".difference")).to_contain_text('+name = "app-service"')
    say("a template has added a service")


def drafts(page: Page, comment: str) -> None:
    """Back, Forward and Reload keep the draft."""
    field, steps = page.locator('[name="now cluster/0 comment"]'), page.locator(".steps [aria-current]")
    field.fill(comment)
    press(page, "Next")
    press(page, "Next")
    page.go_back()
    expect(steps).to_contain_text("Networks")
    page.reload()
    expect(page.get_by_text("This is your unsaved draft.")).to_be_visible()
    expect(steps).to_contain_text("Networks")
    page.go_forward()
    expect(steps).to_contain_text("Servers")
    press(page, "1 Cluster")
    expect(field).to_have_value(comment)


def main() -> None:
    program, link, folder, direct, address = sys.argv[1], sys.argv[2], pathlib.Path(sys.argv[3]), *sys.argv[4:6]
    folder.mkdir(parents=True, exist_ok=True)
    base = link.split("/login/")[0]
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=program, args=QUIET)
        context = new_context(browser, viewport={"width": DESK["width"], "height": DESK["height"]})
        proxied = context.new_page()
        log_in(proxied, link)
        say("another server's link works through the proxy")
        keeps_the_focus(proxied, base)
        adds_a_service(proxied, base, address, folder)

        session = next(one for one in context.cookies(base) if one["name"] == "__Host-tasuki")
        context.add_cookies([{"name": session["name"], "value": session["value"], "url": direct, "secure": True}])
        page = context.new_page()
        page.goto(direct + "/config/build")
        drafts(page, "mine")
        say("Back, Forward and Reload keep the draft")

        for one in (page, proxied):
            expect(one.locator("#live[data-ready]")).to_be_attached()
        say("now its server dies")
        sys.stdin.readline()
        expect(page).to_have_url(re.compile(f"^(?!{re.escape(direct)}).*/config/build$"))
        expect(page.locator('[name="now cluster/0 comment"]')).to_have_value("mine")
        say("the draft has moved to another server")

        expect(proxied.locator("#lost")).to_be_visible()
        press(proxied, "Push this configuration")
        expect(proxied.locator("#unchecked")).to_contain_text("The server does not answer")
        expect(proxied.locator("#top")).to_be_hidden()
        expect(proxied.locator("#wrong")).to_be_hidden()
        with proxied.expect_download() as download:
            press(proxied, "Download the file")
        assert "app-service" in pathlib.Path(download.value.path()).read_text()
        assert proxied.url.startswith(base), "the page has left its proxy"
        proxied.screenshot(path=folder / "build-lost.png")
        say("without a server the builder says so, and keeps the draft")
        browser.close()
    say("all was seen")


if __name__ == "__main__":
    main()
