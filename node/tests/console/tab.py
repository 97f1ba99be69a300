"""The console in Chromium, driven by Playwright."""

import contextlib
import functools
import importlib
import pathlib
import urllib.parse

from farm import ADMIN, PASSWORD, WAIT_SECONDS
from tools import installed, program

ROOT = pathlib.Path(__file__).parents[3]
AXE = "axe/node_modules/axe-core/axe.min.js"
WCAG = ["wcag2a", "wcag2aa", "wcag21a", "wcag21aa", "wcag22aa", "best-practice"]
FLAGS = ["--disable-gpu", "--disable-quic", "--no-first-run", "--disable-background-networking", "--disable-component-update",
         "--disable-sync", "--disable-lcd-text", "--font-render-hinting=none"]
# Each page of a farm: its name, its address, and a text that shows when its data has come.
PAGES = [
    ("overview", "overview", "Partitions by leader"),
    ("clients", "clients", "east-0417-gateway"),
    ("client", "clients/harvest-planner?topic=kelp/north/0417/oxygen", "Committed"),
    ("subscriptions", "subscriptions?topic=kelp/north/0417/temp-03m", "tide-archive"),
    ("shared", "shared?name=$share/graphs/kelp/%2B/%2B/temp-03m", "graphs-2"),
    ("share-policies", "shared/policies?new=1", "Warn after"),
    ("connect", "connect?language=Python&user=crew", "loop_forever"),
    ("messages", "messages?filter=kelp/%23", "/0417/"),
    ("messages-history", "messages?filter=kelp/north/%23&from=-4m", "celsius"),
    ("topics", "topics/kelp/north/0417/temp-03m", "Stored in"),
    ("rules", "rules?new=1", "Refuse the deletion"),
    ("integrations", "integrations", "weather"),
    ("delayed", "delayed", "No message is waiting"),
    ("integration", "integrations/orders", "Retried"),
    ("integration-settings", "integrations/orders?edit=1", "Advanced settings"),
    ("refusals", "access/refusals", "127.20.4.0/24"),
    ("users", "access/users?user=north", "for north: kelp/north/#"),
    ("roles", "access/roles?name=sensor", "Add rule"),
    ("blocks", "access/blocks", "stolen from the boat"),
    ("certificates", "access/certificates?name=buoys", "A regular expression"),
    ("providers", "access/providers?name=passwords", "Enabled"),
    ("audit", "access/audit", "added"),
    ("cluster", "cluster", "partition 1"),
    ("load", "load?since=-1h", "Node 3, memory"),
    ("events", "events", "started with"),
    ("drops", "drops/not_authorized", "no permission for the topic"),
    ("settings", "settings", "differs"),
    ("test", "test", "The same in a shell"),
    ("account", "account", "Log out"),
    ("admins", "admins", "Reads payloads"),
    ("tokens", "tokens", "prometheus"),
]


def playwright_api():
    """It is imported late, so that without it only the tests that open a browser are skipped."""
    return importlib.import_module("playwright.sync_api")


def expect(subject):
    return playwright_api().expect(subject)


@contextlib.contextmanager
def chromium():
    # The whole browser never closes a context whose page is just being replaced. It also opens a window for each context,
    # which takes six times the CPU time.
    path = program("chromium-headless-shell")
    api = playwright_api()
    api.expect.set_options(timeout=WAIT_SECONDS * 1000)
    with api.sync_playwright() as playwright:
        launch = functools.partial(playwright.chromium.launch, executable_path=path, args=FLAGS)
        try:
            browser = launch()
        except api.Error:
            # On a crowded machine, a thread of Chromium can crash in `getenv` while the browser starts. It has no page yet.
            browser = launch()
        with browser:
            yield browser


class Tab:
    """A page with its own cookies. It notes exceptions, errors in the log, failed requests and requests to other places."""

    def __init__(self, browser, base, user=ADMIN, **options):
        self.base, self.faults = base, []
        # Statuses of failed requests that the test causes; 0 is a request without a response.
        self.expected = set()
        self._found = set()
        # The requests that have not succeeded, with what became of them.
        self._outcomes = {}
        self.context = browser.new_context(**{"viewport": {"width": 1440, "height": 900}, **options})
        self.context.set_default_timeout(WAIT_SECONDS * 1000)
        if user:
            assert self.context.request.post(base + "api/v1/login", data={"name": user, "password": PASSWORD}).ok
        self.page = page = self.context.new_page()
        self.main = page.locator("main")
        page.on("pageerror", lambda error: self.faults.append(f"{error} {error.stack}"))
        page.on("console", self._logged)
        page.on("request", self._requested)
        page.on("response", self._answered)
        page.on("requestfailed", self._unanswered)

    @classmethod
    def of_operator(cls, browser, node, **options):
        """A page whose requests have the operator's key, so that the node needs no administrator."""
        return cls(browser, f"http://{node.http}/", user=None, extra_http_headers=node.operator(), **options)

    def without_key(self):
        """For a node that restarts. That replaces the operator's key, so the console would see another user and reload."""
        self.context.set_extra_http_headers({})
        return self

    def _logged(self, message):
        if message.type == "error" and not message.text.startswith("Failed to load resource"):
            self.faults.append(message.text)

    def _requested(self, request):
        self._outcomes[request] = "no response yet"
        if not request.url.startswith(self.base.rstrip("/")):
            self.faults.append(request.url)

    def _answered(self, response):
        self._outcomes[response.request] = response.status
        # A page loads its data again by itself, and may do so just after the test has removed it.
        was_removed = response.status == 404 and response.request.method == "GET" and response.url in self._found
        if response.status < 400:
            self._found.add(response.url)
            del self._outcomes[response.request]
        elif not was_removed:
            self._failed(response.status, response.url)

    def _unanswered(self, request):
        self._outcomes[request] = request.failure
        # The page itself aborts a stream that it needs no longer. `failure` is None if Chromium gives no reason.
        if request.failure != "net::ERR_ABORTED":
            self._failed(0, request.url)

    def _failed(self, status, url):
        if status not in self.expected:
            self.faults.append(f"{status} {url}")

    def open(self, route, text=None):
        url = f"{self.base}#/{route}"
        if self.page.url == "about:blank":
            self.page.goto(url)
        elif self.page.url != url:
            # The last page is gone when the console has handled this event.
            self.page.evaluate("(url) => new Promise((done) => { onhashchange = () => done(); location = url })", url)
        try:
            self.page.locator("h1").wait_for()
        except playwright_api().TimeoutError as error:
            shown = self.page.locator("body").inner_text()
            unsuccessful = [(request.url, outcome) for request, outcome in self._outcomes.items()]
            raise AssertionError(f"{route} has no heading. It shows {shown!r}, after the requests {unsuccessful}") from error
        if text:
            self.sees(text)
        expect(self.page.locator("[aria-busy]")).to_have_count(0)
        return self

    def sees(self, text):
        expect(self.main).to_contain_text(text)

    def button(self, name):
        return self.page.get_by_role("button", name=name, exact=True)

    def click(self, *names):
        for name in names:
            self.button(name).click()

    def field(self, label):
        return self.page.get_by_label(label, exact=True)

    def fill(self, values):
        for label, value in values.items():
            self.field(label).fill(value)

    def press(self, *keys):
        for key in keys:
            self.page.keyboard.press(key)

    def row(self, text):
        return self.page.locator("tbody tr").filter(has_text=text)

    def violations(self):
        """What axe finds. The Content Security Policy would block it as a script element."""
        if not self.page.evaluate("'axe' in window"):
            self.page.evaluate(installed(AXE).read_text())
        return self.page.evaluate("""async (runOnly) => {
            const { violations } = await axe.run({ runOnly, resultTypes: ['violations'], preload: false });
            return violations.flatMap(({ id, nodes }) => nodes.map((node) => `${id}: ${node.html} ${node.failureSummary}`));
        }""", WCAG)

    def connect_test_client(self, user, password, settings=None):
        self.open("test").fill({"MQTT user": user, "Password, not stored": password, **(settings or {})})
        self.click("Connect")


def quoted(name):
    return urllib.parse.quote(name, safe="")
