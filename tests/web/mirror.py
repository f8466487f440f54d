"""A mirrored disk in a real browser, as the server sees it that has it open: mirror.py BROWSER LINK FOLDER DISK"""

import pathlib
import sys

from looks import DESK, QUIET, cookie_of, log_in, look_at_pages, new_context, say
from playwright.sync_api import expect, sync_playwright


def agrees(page, button, command):
    """Presses a button, and the one on the page that says what it will do."""
    page.get_by_role("link", name=button).click()
    expect(page.get_by_text(command)).to_be_visible()
    page.locator("form.confirm button").click()
    page.wait_for_url("**/mirror/*")


def main():
    program, link, folder, disk = sys.argv[1], sys.argv[2], pathlib.Path(sys.argv[3]), sys.argv[4]
    folder.mkdir(parents=True, exist_ok=True)
    base = link.split("/login/")[0]
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=program, args=QUIET)
        context = new_context(browser, viewport=DESK)
        page = context.new_page()
        log_in(page, link)
        page.goto(f"{base}/mirror/{disk}")
        sides = page.locator(".sides article")
        expect(sides).to_have_count(2)
        expect(sides.get_by_text("UpToDate")).to_have_count(2)
        paths = [f"/mirror/{disk}", f"/mirror/{disk}/differences", f"/resource/{disk}", "/mirrors"]
        paths.append(f"/plan?do=mirror-verify&disk={disk}")
        look_at_pages(browser, cookie_of(context), base, paths, folder)

        agrees(page, "Verify md", f"tasuki mirror verify {disk}")
        expect(page.locator("#sides")).to_contain_text("no difference")
        say("the copies were compared")
        sys.stdin.readline()  # resyncs are paused now
        agrees(page, "Full resync", f"tasuki mirror rebuild {disk}")
        expect(sides.get_by_text("Inconsistent")).to_be_visible()
        page.screenshot(path=folder / "copying.png", full_page=True)
        say("the resync is shown")
        expect(sides.get_by_text("UpToDate")).to_have_count(2)
        say("all was copied again, and the page followed")
        browser.close()
    say("all was seen")


main()
