"""Looks at the web manager with a real browser: browse.py BROWSER LINK FOLDER FLOATING

Says what it has seen, a line each, and ends with an error at the first thing that is not as it should be. Where it
says that its server dies, it waits for a line on standard input, and for the page to go on elsewhere. FLOATING is where
the web manager answers besides.
"""

import os
import pathlib
import sys
import time
from datetime import datetime

from looks import DESK, QUIET, cookie_of, log_in, look_at_pages, new_context, press, say
from playwright.sync_api import expect, sync_playwright


def suspend(page, base):
    """Without a mouse: a monitor is suspended, and looks again."""
    page.goto(base + "/")
    press(page, "Monitors")
    page.wait_for_url("**/monitors")
    press(page, "Suspend gate")
    page.wait_for_url("**/plan?**")
    press(page, "8 hours")
    expect(page.get_by_text("tasuki monitor suspend gate --for 8h")).to_be_visible()
    expect(page.get_by_role("heading", name="Risks")).to_be_visible()
    page.get_by_label("Reason, for the history").press_sequentially("the router is replaced")
    page.keyboard.press("Tab")
    page.keyboard.press("Enter")
    page.wait_for_url("**/monitors")
    expect(page.locator("#monitors")).to_contain_text("suspended until")
    press(page, "Resume gate")
    page.wait_for_url("**/plan?**")
    press(page, "Resume gate")
    page.wait_for_url("**/monitors")
    expect(page.locator("#monitors")).not_to_contain_text("suspended until")
    say("a monitor was suspended by the keyboard alone, and looks again")


def read_times(browser, cookie, base):
    """Far from the cluster: times are those of who looks, and fields take them."""
    context = new_context(browser, extra_http_headers={"Cookie": cookie}, timezone_id="Asia/Tokyo")
    page = context.new_page()
    page.goto(base + "/events")
    newest = page.locator("#events time").first
    shown, cluster = newest.inner_text(), newest.get_attribute("title")
    assert datetime.fromisoformat(shown) == datetime.fromisoformat(cluster), (shown, cluster)
    assert shown.endswith(" +09:00") and cluster.endswith("Z"), (shown, cluster)
    page.goto(base + "/alerts")
    page.get_by_label("Until").fill(shown)
    page.get_by_role("button", name="Show").click()
    expect(page.get_by_role("heading", name="Alerts")).to_be_visible()
    context.close()
    say("times are those of who looks")


def main():
    program, link, folder, floating = sys.argv[1], sys.argv[2], pathlib.Path(sys.argv[3]), sys.argv[4]
    folder.mkdir(parents=True, exist_ok=True)
    base = link.split("/login/")[0]
    with sync_playwright() as playwright:
        names = "--host-resolver-rules=MAP kiki " + base.removeprefix("https://").split(":")[0]
        browser = playwright.chromium.launch(executable_path=program, args=[*QUIET, names])
        context = new_context(browser, viewport=DESK)
        page = context.new_page()
        log_in(page, link)
        say("logged in by the keyboard alone")
        visitor = context.new_page()
        for host in (floating, "kiki"):
            answer = visitor.goto(f"https://{host}:29003/icon.svg")
            assert answer.status == 200, answer.status
        visitor.close()
        say("its certificate is valid for the address that the configuration gives it, and for its host name")

        paths = ["/", "/server/kiki", "/server/lala", "/group/demo", "/resource/web", "/monitors", "/mirrors"]
        paths += ["/events", "/alerts", "/whatif", "/whatif?off.kiki=on", "/config", "/history"]
        paths += ["/incidents", "/plan?do=standby&server=kiki", "/plan?do=group-maintenance&group=demo&for=2h"]
        paths += ["/plan?do=monitor-suspend&monitor=gate&for=2h", "/plan?do=reset&group=demo"]
        paths += ["/plan?do=shutdown&server=lala&after=reboot"]
        look_at_pages(browser, cookie_of(context), base, paths, folder)
        read_times(browser, cookie_of(context), base)
        suspend(page, base)
        page.goto(base + "/")
        page.keyboard.press("?")
        expect(page.get_by_role("dialog")).to_contain_text("next or previous table row")
        page.keyboard.press("Escape")
        expect(page.get_by_role("dialog")).to_have_count(0)
        page.keyboard.press("j")
        assert page.evaluate("document.activeElement.getAttribute('href')").startswith("/group/")
        for key in "ga":
            page.keyboard.press(key)
        page.wait_for_url("**/alerts")
        say("keys lead from page to page")

        # The page follows what happens: nobody loads it again.
        watching = context.new_page()
        watching.goto(base + "/group/demo")
        page.goto(base + "/resource/web")
        expect(page.locator("#printed")).to_be_visible()
        page.get_by_role("link", name="Stop demo").click()
        expect(page.get_by_text("tasuki group stop demo")).to_be_visible()
        page.get_by_label("Reason, for the history").fill("to see it <b>stop</b>")
        page.get_by_role("button", name="Stop demo").click()
        page.wait_for_url("**/group/demo")
        expect(page.locator("#how")).to_contain_text("Offline")
        expect(page.locator("#lately")).to_contain_text("to see it <b>stop</b>")
        watching.bring_to_front()
        expect(watching.locator("#how")).to_contain_text("Offline")
        page.bring_to_front()
        say("a group was stopped by its plan, and open pages follow")

        page.goto(base + "/")
        expect(page.locator("#top")).to_contain_text("Answered by kiki")
        expect(page.locator("#live[data-ready]")).to_be_attached()  # it has what it shows another server
        say("now its server dies")
        sys.stdin.readline()
        died = time.monotonic()
        # Somebody clicks while nobody answers. Who comes too late for that is at the same page elsewhere.
        expect(page.locator("#lost")).to_be_visible()
        page.get_by_role("link", name="Alerts", exact=True).click(no_wait_after=True)
        page.wait_for_url(lambda url: not url.startswith(base) and not url.endswith("/go-on"))
        expect(page.locator("#top")).not_to_contain_text("Answered by kiki")
        expect(page.locator(".who")).to_contain_text("(admin)")
        took = time.monotonic() - died
        say(f"live again after {took:.1f} s, without a new log-in")
        assert took < 15 or "TASUKI_ASSERT_SPEED" not in os.environ, took
        page.screenshot(path=folder / "elsewhere.png", full_page=True)
        browser.close()
    say("all was seen")


if __name__ == "__main__":
    main()
