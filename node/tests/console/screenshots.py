"""Takes the pictures of docs/guides/console.md from three real nodes. Only two show a degraded cluster."""

import argparse
import pathlib
import random
import re
import tempfile
import threading
import time

from farm import PASSWORD, Farm
from playwright.sync_api import expect
from tab import PAGES, ROOT, Tab, chromium

FONTS = """addEventListener('DOMContentLoaded', () => {
    document.documentElement.style.setProperty('--sans', 'Inter');
    document.documentElement.style.setProperty('--mono', 'JetBrains Mono');
})"""


def repeat(farm, action, seconds=2):
    """Runs `action` at this interval until the farm stops."""
    def run():
        while not farm.stopping.wait(seconds):
            action()

    threading.Thread(target=run, daemon=True).start()


def let_time_pass(farm, minutes):
    """Fills the time axis with something to see."""
    began, dice = time.monotonic(), random.Random(17)

    def wait(share):
        time.sleep(max(0, began + share * minutes * 60 - time.monotonic()))

    def refuse_buoys():
        for number in dice.sample(range(1, 210), 2):
            farm.try_login(f"east-{number:04}-buoy", "east", "old", f"127.20.4.{number}")

    # The nodes count what waits for a client only while somebody looks.
    repeat(farm, lambda: farm.api("GET", "clients/harvest-planner/rates"))
    farm.api("PUT", "admins/ida", {"role": "operator", "payloads": True, "password": PASSWORD})
    farm.api("PUT", "admins/tor", {"role": "viewer", "password": PASSWORD})
    farm.api("PUT", "access/blocks/address/203.0.113.0%2F24", {"reason": "guesses passwords"})
    farm.join("crew-tablet-07", "crew", "kelp/north/+/temp-03m", "$share/alarms/kelp/+/+/anchor-load")
    wait(0.25)
    discard_dead_letters(farm)
    farm.try_login("mosq-8fk2", "admin", "admin", "127.24.9.2")
    farm.leave("harvest-planner")
    wait(0.6)
    farm.leave("east-0419-gateway")
    # More than ten refusals in a minute would need attention.
    repeat(farm, refuse_buoys, 30)
    wait(0.7)
    farm.try_login("harvest-planner", "planner", "old", "127.20.1.17")
    farm.join("harvest-planner", "planner", seconds_per_message=2.2 / farm.rate)
    wait(1)


def restart_a_node(farm):
    """Gives the pages of the cluster some events to show."""
    farm.nodes[1].kill()
    time.sleep(15)
    farm.nodes[1].start()
    time.sleep(15)


def discard_dead_letters(farm):
    """The cluster is degraded for as long as a dead letter waits."""
    farm.api("POST", "integrations/orders/dead_letters/discard", {})


def prepare(tab, farm, name):
    """Does on a page what a user would do."""
    if name.startswith("messages"):
        tab.row("").nth(20).wait_for()
        tab.row("celsius").nth(1).dispatch_event("click")
        tab.sees("tide-archive")
    elif name == "refusals":
        tab.row("127.20.4.0/24").first.click()
        tab.fill({"User": "north", "Topic": "kelp/plan/orders"})
        tab.sees("Nearest")
    elif name in ("users", "roles"):
        tab.fill({"User": "north", "Topic": "kelp/plan/prices"})
        tab.sees("denies it")
    elif name == "integration":
        tab.click("Test the connection")
        tab.sees("The test passed")
        tab.row("Send again").locator("[data-row]").click()
        tab.sees("attempts")
    elif name == "integration-settings":
        tab.click("Preview")
        tab.sees("match now")
    elif name == "events":
        tab.page.get_by_role("button", name=re.compile("^Show")).first.click()
    elif name == "test":
        tab.connect_test_client("crew", farm.passwords["crew"])
        for topic in ("kelp/north/0417/#", "kelp/plan/orders"):
            tab.fill({"Topic filter": topic})
            tab.click("Subscribe")
            tab.sees(f"{topic}QoS 1")
        tab.fill({"Topic": "kelp/plan/orders", "Payload": '{\n  "line": 417,\n  "crew": "ida"\n}', "Expires after": "1 h",
                  "Content type": "application/json"})
        tab.page.locator(".traffic li").nth(6).wait_for()
        tab.press("Control+Enter")
        tab.sees("acknowledged after")
    tab.page.evaluate("document.activeElement.blur(); scrollTo(0, 0)")
    tab.page.mouse.move(0, 0)


def take_pictures(browser, farm, folder):
    tab = Tab(browser, farm.url())
    tab.page.add_init_script(FONTS)

    def take(name, state="Healthy"):
        expect(tab.page.locator("header")).to_contain_text(state)
        tab.page.wait_for_timeout(700)
        # The edge of the window must not cut through the footer.
        size, footer = tab.page.viewport_size, tab.page.locator("footer").bounding_box()
        is_cut = footer["y"] < size["height"] < footer["y"] + footer["height"] - 1
        tab.page.screenshot(path=folder / f"{name}.png", clip={"x": 0, "y": 0, **size, "height": footer["y"]} if is_cut else None)

    tab.open("overview", "Partitions by leader").page.emulate_media(color_scheme="dark")
    tab.page.mouse.move(590, 300)
    take("overview-dark")
    tab.page.mouse.move(0, 0)
    tab.page.emulate_media(color_scheme="light")
    desktop = tab.page.viewport_size
    tab.page.set_viewport_size({"width": 390, "height": 844})
    take("phone")
    tab.page.set_viewport_size(desktop)
    for name, route, text in PAGES:
        if name == "cluster":
            restart_a_node(farm)
        shows_dead_letter = name == "integration"
        if shows_dead_letter:
            farm.cause_dead_letter()
        prepare(tab.open(route, text), farm, name)
        take(name, "Degraded" if shows_dead_letter else "Healthy")
        if shows_dead_letter:
            discard_dead_letters(farm)
    tab.open("overview", "Partitions by leader")
    farm.nodes[1].kill()
    tab.sees(re.compile(r"down for ([3-5]\d s|\d min)"))
    take("overview-node-lost", "Degraded")
    assert not tab.faults, tab.faults


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--minutes", type=float, default=60, help="of traffic before the pictures")
    parser.add_argument("--rate", type=float, default=40, help="messages a second")
    parser.add_argument("--out", type=pathlib.Path, default=ROOT / "docs/guides/console")
    args = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder, Farm(pathlib.Path(folder), lines=5, rate=args.rate) as farm:
        let_time_pass(farm, args.minutes)
        with chromium() as browser:
            take_pictures(browser, farm, args.out)


if __name__ == "__main__":
    main()
