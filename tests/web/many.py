"""How large the pages of a large cluster are, and how soon they are seen: many.py BROWSER LINK FOLDER"""

import pathlib
import statistics
import sys

from looks import DESK, QUIET, fits, log_in, new_context, say, screenshot
from playwright.sync_api import expect, sync_playwright

# When something is seen, how long the server took, and for what else the browser waited.
PAINT = """() => new Promise((done) => {
  const seen = () => performance.getEntriesByName("first-contentful-paint")[0];
  const give = () => {
    const page = performance.getEntriesByType("navigation")[0];
    const others = performance.getEntriesByType("resource").filter((one) => one.renderBlockingStatus === "blocking");
    done([seen().startTime, page.responseEnd - page.requestStart, others.map((one) => one.name)]);
  };
  if (seen()) return give();
  new PerformanceObserver(() => { if (seen()) give(); }).observe({ type: "paint", buffered: true });
})"""
# The first group in the picture notes when it is drawn.
MARK = """new MutationObserver((_, marking) => {
  const row = document.querySelector("#cluster .chips .name a");
  if (!row) return;
  row.setAttribute("elementtiming", "row");
  marking.disconnect();
}).observe(document, { childList: true, subtree: true })"""
ROW = """() => new Promise((done) => {
  new PerformanceObserver((list) => done(list.getEntries()[0].renderTime)).observe({ type: "element", buffered: true });
})"""
LOADS = 15


def paints(page, address, has_groups):
    """How soon a page is seen, how long its server took, and when there were groups: at best, and mostly."""
    seen = []
    for _ in range(LOADS):
        page.goto(address)
        page.wait_for_timeout(200)  # to ask the browser meanwhile would keep it from drawing
        painted, answered, others = page.evaluate(PAINT)
        assert not others, f"{address} is not seen before {others} are there"
        rows = [page.evaluate(ROW)] if has_groups else []
        seen.append((painted, answered, *rows))
    return [(min(all), statistics.median(all)) for all in zip(*seen)]


def comes_back_to_the_last_group(page):
    """What is left out of the first picture is there after it, and where it was left."""
    last = page.locator("#where tbody th a").last
    last.click()
    page.wait_for_url("**/group/*")
    page.go_back()
    expect(last).to_be_in_viewport()
    expect(page.locator("#lately")).to_be_visible()


def main():
    program, link, folder = sys.argv[1], sys.argv[2], pathlib.Path(sys.argv[3])
    folder.mkdir(parents=True, exist_ok=True)
    base = link.split("/login/")[0]
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=program, args=QUIET)
        context = new_context(browser, viewport=DESK)
        page = context.new_page()
        log_in(page, link)
        expect(page.locator("#where tbody .good").filter(has_text="Online")).to_have_count(41)
        for path in ["/", "/group/g7", "/resource/r7-3", "/monitors", "/whatif", "/config", "/plan?do=stop&group=g7"]:
            answer = page.goto(base + path)
            assert answer.status == 200, f"{path}: {answer.status}"
            size, (painted, answered, _) = len(answer.body()), page.evaluate(PAINT)
            fits(page, path)
            say(f"{path}: {size / 1024:.0f} KiB, answered in {answered:.0f} ms, first paint after {painted:.0f} ms")
        page.add_init_script(MARK)
        names = ["first paint", "the server had it for", "the first group was seen after"]
        for what, path in [("a page with four lines", "/login/none"), ("all groups", "/")]:
            figures = paints(page, base + path, path == "/")
            for name, (least, mostly) in zip(names, figures):
                say(f"{what}: {name} {least:.0f} ms at best, mostly {mostly:.0f} ms")
        comes_back_to_the_last_group(page)
        screenshot(page, folder / "many.png")
        browser.close()
    say("all was seen")


main()
