"""Fills in the configuration builder with a real browser: build.py BROWSER LINK FOLDER alone|cluster

`alone` describes a cluster from nothing, on a phone without scripts, and then goes on with scripts on a desk; `cluster`
changes one that runs. Says what it has seen, a line each, and ends with an error at the first thing that is wrong.
"""

import pathlib
import re
import sys

from looks import DESK, PHONE, QUIET, axe, findings, fits, new_context, open_soon, say, screenshot
from playwright.sync_api import expect, sync_playwright


class Builder:
    """The page, whose fields are called as in the file: `server/1 name`."""

    def __init__(self, page, folder, scripts):
        self.page, self.folder = page, folder
        self.scripts, self.checker, self.wrong = scripts, axe() if scripts else None, []

    def field(self, name):
        return self.page.locator(f'[name="now {name}"]')

    def fill(self, **fields):
        for name, value in fields["all"].items():
            field = self.field(name)
            if field.count() and field.first.evaluate("one => one.tagName") == "SELECT":
                field.select_option(value)
            else:
                field.fill(value)

    def press(self, name):
        self.page.get_by_role("button", name=re.compile(f"^{re.escape(name)}")).first.click()
        self.page.wait_for_load_state()
        expect(self.page.locator("#build[inert]")).to_have_count(0)

    def text(self):
        return self.page.locator("[name=file]").input_value()

    def picture(self, name):
        fits(self.page, name)
        screenshot(self.page, self.folder / f"build-{name}.png")
        if self.checker:
            self.wrong += [f"{name}: {one}" for one in findings(self.page, self.checker)]


def describe(builder):
    """From nothing to a file without mistakes; no script runs."""
    builder.fill(all={"cluster/0 name": "shop", "cluster/0 comment": "it's <b>ours</b> & \"new\""})
    builder.picture("phone-cluster")
    builder.press("Next")
    for number, (name, subnet, use) in enumerate(
        [("public", "10.1.0", "public"), ("between", "192.168.0.0/24", "interconnect")]
    ):
        builder.press("Add a network")
        builder.fill(all={f"network/{number} name": name, f"network/{number} subnet": subnet})
        builder.page.locator(f'[name="now network/{number} use"][value={use}]').check()
    builder.press("Update")
    wrong = builder.page.locator('[data-notes="now network/0 subnet"]')
    expect(wrong).to_contain_text("is not a valid subnet")
    expect(builder.field("network/0 subnet")).to_have_value("10.1.0")
    expect(builder.page.locator("#lines .bad").first).to_be_visible()
    builder.picture("phone-mistake")
    builder.fill(all={"network/0 subnet": "10.1.0.0/24"})
    builder.press("Next")
    say("a mistake stands at its field and its line, and what was typed stays")

    for number, name in enumerate(["kiki", "lala", "momo"]):
        builder.press("Add a server")
        here = f"server/{number}"
        builder.fill(all={f"{here} name": name, f"{here} addresses.public": f"10.1.0.{85 + number}"})
        builder.fill(all={f"{here} addresses.between": f"192.168.0.{1 + number}"})
    builder.picture("phone-servers")
    builder.press("Next")
    for number, network in enumerate(["public", "between"]):
        builder.press("Add a heartbeat path")
        builder.fill(all={f"heartbeat/{number} kind": "lan"})
        builder.press("Update")
        builder.fill(all={f"heartbeat/{number} network": network})
    builder.press("Move up")
    expect(builder.field("heartbeat/0 network")).to_have_value("between")
    builder.press("Next")
    builder.press("Next")
    builder.fill(all={"web/0 floating_ip": "10.1.0.91"})
    builder.press("Next")
    builder.press("Add a group")
    builder.fill(all={"group/0 name": "shop", "group/0 servers": "lala, kiki"})
    builder.press("Next")
    builder.press("Add a resource")
    builder.fill(all={"member/0/0 name": "shop-ip", "member/0/0 type": "floating_ip"})
    builder.press("Update")
    builder.fill(all={"member/0/0 address": "10.1.0.90"})
    builder.picture("phone-address")
    builder.press("Add a resource")
    builder.fill(all={"member/0/1 name": "shop-app", "member/0/1 type": "exec"})
    builder.press("Update")
    builder.page.get_by_text("Start from a template").first.click()
    builder.page.locator('[name="template member/0/1 start"]').select_option("start")
    builder.press("Use template")
    script = builder.page.locator('[name="script scripts/shop-app-start.sh"]')
    expect(script).to_have_value(re.compile("^#!/bin/sh"))
    script.fill(script.input_value().replace("work() {", "work() { # ours"))
    builder.picture("phone-program")
    builder.press("Next")
    builder.picture("phone-monitors")
    builder.press("Next")
    expect(builder.page.locator("#wrong")).not_to_contain_text("✖")
    builder.picture("phone-finish")
    builder.press("Save")
    expect(builder.page.get_by_text("Saved:")).to_be_visible()
    say("a cluster was described on a phone, without a script of the page")


def step(builder, name):
    builder.page.get_by_role("group", name="Steps").get_by_text(name).click()
    expect(builder.page.get_by_role("heading", name=name, exact=True)).to_be_visible()


def rename(builder):
    """Whoever speaks of a server goes on to do so."""
    text = builder.page.locator("[name=file]")
    step(builder, "Servers")
    for name in ["", "kiki", "lulu"]:  # on the way it has none, and one that another has
        builder.field("server/1 name").fill(name)
        expect(builder.page.locator("#wrong")).to_contain_text("No errors" if name == "lulu" else "✖")
    expect(text).to_have_value(re.compile(r'servers = \["lulu", "kiki"\]'))
    builder.field("server/1 name").fill("lala")
    expect(text).to_have_value(re.compile(r'servers = \["lala", "kiki"\]'))
    say("another name is followed by whoever speaks of it")


def tell_an_agent(builder):
    """What an agent can be told has fields of its own, with what it says of them."""
    if not pathlib.Path("/usr/lib/ocf/resource.d/heartbeat/IPaddr2").exists():
        return say("skipped in part, because there are no agents (package resource-agents)")
    step(builder, "Resources")
    builder.press("Add a resource")
    builder.fill(all={"member/0/2 name": "extra", "member/0/2 type": "ocf:heartbeat:IPaddr2"})
    address = "member/0/2 parameters.ip"
    expect(builder.page.locator(f'[data-notes="now {address}"]')).to_contain_text("is missing")
    builder.picture("desk-agent")
    builder.field(address).fill("10.1.0.99")
    expect(builder.page.locator("[name=file]")).to_have_value(re.compile('parameters = { ip = "10.1.0.99" }'))
    expect(builder.page.locator(f'[data-notes="now {address}"]')).to_be_empty()
    builder.press("Remove resource extra")
    say("an agent's parameters have fields, and mistakes stand there")


def go_on(builder):
    """With scripts, form and text follow each other while somebody types."""
    text = builder.page.locator("[name=file]")
    builder.field("cluster/0 detect").fill("2s")
    expect(text).to_have_value(re.compile('detect = "2s"'))
    text.fill(builder.text().replace('detect = "2s"', 'detect = "soon"  # by hand'))
    expect(builder.field("cluster/0 detect")).to_have_value("soon")
    expect(builder.page.locator('[data-notes="now cluster/0 detect"]')).to_contain_text("is not a valid duration")
    builder.picture("desk-mistake")
    builder.field("cluster/0 detect").fill("3s")
    expect(text).to_have_value(re.compile('detect = "3s"  # by hand'))
    expect(builder.page.locator("#wrong")).not_to_contain_text("✖")
    text.fill(builder.text() + "\n[[torn")
    expect(builder.page.locator("#wrong")).to_contain_text("✖")
    builder.press("Update the text")
    expect(builder.page.get_by_text("The file is not valid TOML")).to_be_visible()
    builder.picture("desk-torn")
    text.fill(builder.text().replace("\n[[torn", ""))
    expect(builder.field("cluster/0 detect")).to_have_value("3s")
    for name in ["Servers", "Quorum and fencing", "Groups", "Resources", "Monitors"]:
        step(builder, name)
        builder.picture(f"desk-{name.split()[0].lower()}")
    rename(builder)
    tell_an_agent(builder)
    builder.page.get_by_role("group", name="Steps").get_by_text("Finish").click()
    builder.press("Save")
    expect(builder.page.get_by_text("Saved:")).to_be_visible()
    assert not builder.wrong, "\n".join(dict.fromkeys(builder.wrong))
    say("form and text follow each other" + (", and axe finds nothing" if builder.checker else ""))


def change(builder, base):
    """A running cluster, by two people at once."""
    other = Builder(builder.page.context.new_page(), builder.folder, True)
    for one, name, typed in [(builder, "comment", "mine"), (other, "startup_wait", "31s")]:
        one.page.goto(base + "/config/build")
        one.page.locator("summary", has_text="More").click()
        one.field(f"cluster/0 {name}").fill(typed)
        one.page.get_by_role("group", name="Steps").get_by_text("Finish").click()
        expect(one.page.get_by_text("Result on each server")).to_be_visible()
    other.press("Push this configuration")
    expect(other.page.get_by_text("The configuration is revision")).to_be_visible()
    builder.press("Push this configuration")
    expect(builder.page.locator(".failure").first).to_contain_text("would undo what")
    assert 'comment = "mine"' in builder.text()
    builder.picture("cluster-refused")
    say("nobody undoes what another has changed meanwhile")

    builder.page.goto(base + "/config")
    builder.page.get_by_role("link", name="Edit step by step").click()
    discard = builder.page.get_by_role("button", name="Discard the draft")
    discard.wait_for()
    with builder.page.expect_event("load"):
        discard.click()
    expect(builder.field("cluster/0 comment")).to_have_value("")
    builder.field("cluster/0 comment").fill("changed <i>here</i>")
    builder.page.get_by_role("group", name="Steps").get_by_text("Finish").click()
    expect(builder.page.locator(".difference")).to_contain_text('+comment = "changed <i>here</i>"')
    expect(builder.page.get_by_text("No group is affected.")).to_be_visible()
    builder.picture("cluster-plan")
    builder.press("Push this configuration")
    expect(builder.page.get_by_text("The configuration is revision")).to_be_visible()
    expect(builder.page.get_by_text("This is the active configuration.")).to_be_visible()
    builder.picture("cluster-pushed")
    say("a running cluster was changed by its plan")


def edit_one(builder, base):
    """One resource, from its own page."""
    page = builder.page
    page.goto(base + "/resource/web")
    builder.picture("resource-page")
    page.get_by_role("link", name="Edit web").click()
    expect(page.get_by_role("group", name="Steps")).to_have_count(0)
    expect(page.locator("[name=file]")).to_be_hidden()
    expect(page.locator("fieldset.item")).to_have_count(1)
    timeout = page.locator('[name^="now member/"][name$=" stop_timeout"]')
    page.locator("details", has=timeout).locator("> summary").click()
    timeout.fill("soon")
    expect(page.locator("#wrong")).to_contain_text("is not a valid duration")
    timeout.fill("77s")
    expect(page.locator("#wrong")).not_to_contain_text("✖")
    builder.picture("resource-form")
    builder.press("Review the change")
    expect(page.locator(".difference")).to_contain_text('+stop_timeout = "77s"')
    builder.press("Back")
    expect(timeout).to_have_value("77s")
    builder.press("Review the change")
    builder.picture("resource-review")
    builder.press("Push this configuration")
    expect(page.get_by_text("The configuration is revision")).to_be_visible()
    page.get_by_role("link", name="Resource web").click()
    expect(page.locator("dl.keys")).to_contain_text("77s")
    say("one resource was changed in place")


def main():
    program, link, folder, part = sys.argv[1], sys.argv[2], pathlib.Path(sys.argv[3]), sys.argv[4]
    folder.mkdir(parents=True, exist_ok=True)
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=program, args=QUIET)

        def begin(size, scripts):
            context = new_context(browser, viewport=size, java_script_enabled=scripts)
            page = context.new_page()
            open_soon(page, link)
            return Builder(page, folder, scripts)

        if part == "alone":
            describe(begin(PHONE, False))
            go_on(begin(DESK, True))
        else:
            builder = begin(DESK, True)
            builder.page.get_by_role("button", name="Log in").click()
            expect(builder.page.get_by_role("heading", name="Overview")).to_be_visible()
            change(builder, link.split("/login/")[0])
            edit_one(builder, link.split("/login/")[0])
        browser.close()
    say("all was seen")


if __name__ == "__main__":
    main()
