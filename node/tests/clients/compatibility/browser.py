"""MQTT.js in Chromium, by the lines of docs/guides/websocket.md, over WebSocket and secure WebSocket."""

import functools
import http.server
import json
import os
import pathlib
import re
import shutil
import subprocess
import threading
import time
import urllib.request

import pytest
from broker import Broker
from matrix import open_listeners
from tools import installed, program

WAIT_SECONDS = 30
MANUAL = pathlib.Path(__file__).parents[4] / "docs/guides/websocket.md"
# What a page of docs/guides/websocket.md takes from elsewhere, and where it finds the node.
SCRIPT, ADDRESS = "https://unpkg.com/mqtt@5/dist/mqtt.min.js", "ws://localhost:8084/mqtt"


class Browser:
    """Chromium without a window, driven as the W3C standard WebDriver says."""

    def __init__(self, home):
        self.driver = subprocess.Popen(["chromedriver", "--port=0"], stdout=subprocess.PIPE, text=True,
                                       env={**os.environ, "HOME": str(home)})
        started = next(line for line in self.driver.stdout if "successfully on port" in line)
        self.address = "http://127.0.0.1:" + re.search(r"port (\d+)", started)[1]
        flags = ["--headless", "--disable-dev-shm-usage", "--disable-background-networking", "--disable-component-update"]
        # Chromium has no sandbox for root.
        options = {"binary": program("chromium"), "args": flags + ["--no-sandbox"] * (os.geteuid() == 0)}
        found = self.call("POST", "/session", capabilities={"alwaysMatch": {"goog:chromeOptions": options}})
        self.address += "/session/" + found["sessionId"]

    def call(self, method, path, **arguments):
        body = json.dumps(arguments).encode() if method == "POST" else None
        request = urllib.request.Request(self.address + path, body, {"Content-Type": "application/json"}, method=method)
        with urllib.request.urlopen(request, timeout=WAIT_SECONDS) as answer:
            return json.load(answer)["value"]

    def open(self, url):
        self.call("POST", "/url", url=url)

    def run(self, script):
        return self.call("POST", "/execute/sync", script=script, args=[])

    def wait_for(self, text):
        until = time.monotonic() + WAIT_SECONDS
        while text not in (shown := self.run("return document.body.innerText")):
            assert time.monotonic() < until, f"the page shows {shown!r}"
            time.sleep(0.05)

    def close(self):
        self.call("DELETE", "")
        self.driver.terminate()
        self.driver.wait()
        self.driver.stdout.close()


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    """A broker, and a folder whose pages are served at `http://localhost`."""
    folder = tmp_path_factory.mktemp("browser")
    broker = Broker(folder)
    if broker.is_mosquitto:
        pytest.skip("the settings are holdfast's")
    open_listeners([broker], folder)
    broker.start()
    pages = folder / "pages"
    pages.mkdir()
    shutil.copy(installed("js/node_modules/mqtt/dist/mqtt.min.js"), pages)
    handler = functools.partial(http.server.SimpleHTTPRequestHandler, directory=pages)
    server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), handler)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    yield broker, pages, f"http://localhost:{server.server_port}"
    server.shutdown()
    server.server_close()
    broker.stop()


@pytest.fixture(scope="module")
def browser(site, tmp_path_factory):
    """A browser that trusts the authority of the broker, by the commands of docs/guides/websocket.md."""
    home = tmp_path_factory.mktemp("home")
    store = home / ".pki/nssdb"
    store.mkdir(parents=True)
    certutil = ["certutil", "-d", f"sql:{store}"]
    subprocess.run([*certutil, "-N", "--empty-password"], check=True)
    subprocess.run([*certutil, "-A", "-t", "C,,", "-n", "holdfast", "-i", site[0].directory / "certs/ca.pem"], check=True)
    browser = Browser(home)
    yield browser
    browser.close()


@pytest.mark.long
@pytest.mark.parametrize("scheme", ["ws", "wss"])
def test_a_page_with_mqtt_js_gets_and_sends_messages(site, browser, connect, scheme):
    broker, pages, url = site
    page = re.search(r"```html\n(.*?)```", MANUAL.read_text(), re.DOTALL)[1]
    assert SCRIPT in page and ADDRESS in page
    page = page.replace(SCRIPT, "mqtt.min.js").replace(ADDRESS, f"{scheme}://localhost:{broker.addresses[scheme][0]}/mqtt")
    (pages / f"{scheme}.html").write_text(page)
    connect(broker=broker).publish("kelp/forest", f"hello over {scheme}", 1, retain=True)
    browser.open(f"{url}/{scheme}.html")
    browser.wait_for(f"kelp/forest hello over {scheme}")
    browser.run("client.publish('kelp/page', 'hello from the page', { qos: 1 })")
    browser.wait_for("kelp/page hello from the page")
