"""A node for the tests of targets: its secrets, its integrations, certificates, and a fast publisher."""

import json
import pathlib
import re
import ssl
import subprocess
import time

from broker import WAIT_SECONDS, Broker, call, holdfast, until
from integration_api import publish_all

DOCS = pathlib.Path(__file__).parents[4] / "docs/guides"


def examples(page, language):
    """The blocks of code in this language on a page of the documentation."""
    return re.findall(rf"```{language}\n(.*?)```", (DOCS / page).read_text(), re.DOTALL)


class TargetNode(Broker):
    """One node that may call the networks `allowed`. `secrets` are names and texts of files. Use it in `with`.

    The secret `ca.pem` is the authority of `server_tls`.
    """

    def __init__(self, directory, secrets=(), allowed=("127.0.0.1",)):
        self.secrets, self.names = directory / "secrets", set()
        super().__init__(directory, "--partitions", "4", config=(
            f'workers = 1\nsession_groups = 2\naccess.secrets_dir = "{self.secrets}"\n'
            + (f"integrations.targets_allowed = {json.dumps(allowed)}\n" if allowed else "")))
        holdfast("cert", "server", "--out", self.secrets)
        for name, text in dict(secrets).items():
            (self.secrets / name).write_text(text + "\n")

    def __enter__(self):
        self.start()
        return self

    def __exit__(self, *_):
        self.stop()

    def api(self, method, path, body=None):
        """Status and JSON of a request below /api/v1/integrations."""
        return call(self, method, f"integrations/{path}", body)

    def save(self, name, **settings):
        """Saves an integration for the topics `NAME/#`, with short delays, and waits until it runs."""
        settings = {"topics": [f"{name}/#"], "retry": {"delay": "50ms", "delay_max": "200ms"}, **settings}
        status, answer = self.api("PUT", name, settings)
        assert status < 300, answer
        self.names.add(name)
        self.status(name, lambda status: status["state"] != "no_leader")

    def remove_all(self):
        while self.names:
            self.api("DELETE", self.names.pop())

    def status(self, name, is_good=bool, seconds=WAIT_SECONDS):
        return until(lambda: self.api("GET", f"{name}/status")[1], lambda one: "state" in one and is_good(one), seconds)

    def wait_delivered(self, name, count, seconds=WAIT_SECONDS):
        return self.status(name, lambda status: status["messages"]["delivered"] >= count, seconds)

    def wait_error(self, name, text, state="misconfigured"):
        return self.status(name, lambda status: status["state"] == state and text in str(status["errors"]))

    def steps(self, name, **body):
        """The error of each step of `test`, by its name."""
        status, answer = self.api("POST", f"{name}/test", body)
        assert status == 200, answer
        return {step["step"]: step["error"] for step in answer["steps"]}

    def server_tls(self, folder=None, certificate="server.pem", wants_client=False):
        folder = folder or self.secrets
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(folder / certificate, folder / "server.key")
        if wants_client:
            context.load_verify_locations(self.secrets / "ca.pem")
            context.verify_mode = ssl.CERT_REQUIRED
        return context

    def signed_tls(self, folder, host, days, age=9):
        """A server's context with a certificate of `ca.pem` for this host. It ends `days` after now."""
        def openssl(line):
            subprocess.run(["openssl", *line.split()], cwd=folder, check=True, capture_output=True)

        def date(days):
            return time.strftime("%Y%m%d%H%M%SZ", time.gmtime(time.time() + days * 86400))

        (folder / "index").touch()
        (folder / "ca.cnf").write_text("[own]\ndatabase=index\nserial=serial\npolicy=any\ncopy_extensions=copy\n"
                                       "[any]\ncommonName=supplied\n")
        openssl(f"req -new -newkey ed25519 -nodes -keyout server.key -out request -subj /CN={host} "
                f"-addext subjectAltName=DNS:{host}")
        openssl(f"ca -batch -config ca.cnf -name own -rand_serial -md sha256 -outdir . -in request -out server.pem "
                f"-cert {self.secrets}/ca.pem -keyfile {self.secrets}/ca.key -startdate {date(-age)} -enddate {date(days)}")
        return self.server_tls(folder)

    def publish_all(self, messages):
        publish_all(self, messages)


def dead_letters(client, name):
    """Subscribes to the dead letters of an integration. Returns a function that gives payload and properties of the next."""
    assert client.subscribe(f"$dead_letter/{name}", 1) == 1

    def take():
        message = client.inbox.get(timeout=WAIT_SECONDS)
        return message.payload, dict(message.properties.UserProperty)

    return take
