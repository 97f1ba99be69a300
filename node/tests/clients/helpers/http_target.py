"""An HTTP server with scripted answers, as the target of an integration."""

import dataclasses
import email.message
import http.server
import json
import socket
import socketserver
import threading

WAIT_SECONDS = 45


@dataclasses.dataclass
class Answer:
    """What a script returns, if a status alone is not enough. `close`: end the connection after it, unannounced."""

    status: int = 200
    body: bytes = b""
    headers: dict = dataclasses.field(default_factory=dict)
    close: bool = False


@dataclasses.dataclass
class Request:
    """`client` is the Common Name of the client's certificate. `status` is None until the script has answered."""

    method: str
    path: str
    headers: email.message.Message
    body: bytes
    client: str = None
    status: int = None

    def json(self):
        return json.loads(self.body)

    def messages(self):
        """The JSON body as a list: one message, or those of a batch."""
        body = self.json()
        return body if isinstance(body, list) else [body]


class HttpTarget:
    """Listens on 127.0.0.1. `stop` and `start` keep its port. Use it in `with`.

    `script` takes a Request and returns a status, an Answer, or None to close the connection without an answer. It may
    block, and may be replaced at any time. `tls` is an SSLContext. A body above `body_max` gets 413 without being read.

    `requests` has each request from its arrival on, and `accepted` those that got 2xx. `connections` counts all.
    """

    def __init__(self, script=lambda request: 200, tls=None):
        self.script, self.tls = script, tls
        self.body_max = float("inf")
        self.port, self.connections = 0, 0
        self.requests, self.accepted = [], []
        self._changed, self._sockets, self._server = threading.Condition(), set(), None
        self._messages, self._parsed = [], 0

    def __enter__(self):
        return self.start()

    def __exit__(self, *_):
        self.stop()

    @property
    def url(self):
        return f"https://localhost:{self.port}" if self.tls else f"http://127.0.0.1:{self.port}"

    def start(self):
        self._server = _Server(("127.0.0.1", self.port), _Handler)
        self._server.target, self.port = self, self._server.server_address[1]
        threading.Thread(target=self._server.serve_forever, args=(0.05,), daemon=True).start()
        return self

    def stop(self):
        """Refuses new connections and cuts the open ones."""
        server, self._server = self._server, None
        if server:
            server.shutdown()
            server.server_close()
        for one in list(self._sockets):
            try:
                one.shutdown(socket.SHUT_RDWR)
            except OSError:
                pass

    def messages(self):
        """The messages of all accepted requests, in the order of the answers."""
        with self._changed:
            for request in self.accepted[self._parsed:]:
                self._messages += request.messages()
            self._parsed = len(self.accepted)
            return self._messages

    def wait(self, condition, seconds=WAIT_SECONDS):
        """Returns the first true result of `condition`. It is asked after each request and each answer."""
        with self._changed:
            result = self._changed.wait_for(condition, seconds)
        assert result, f"{len(self.requests)} requests, {len(self.accepted)} accepted"
        return result

    def wait_accepted(self, count):
        return self.wait(lambda: len(self.accepted) >= count and list(self.accepted))

    def wait_messages(self, count, seconds=WAIT_SECONDS):
        return self.wait(lambda: len(self.messages()) >= count and list(self.messages()), seconds)

    def _answer(self, request):
        with self._changed:
            self.requests.append(request)
            self._changed.notify_all()
        answer = self.script(request)
        answer = Answer(answer) if isinstance(answer, int) else answer
        with self._changed:
            request.status = answer and answer.status
            if answer and 200 <= answer.status < 300:
                self.accepted.append(request)
            self._changed.notify_all()
        return answer


class _Server(socketserver.ThreadingTCPServer):
    allow_reuse_address = daemon_threads = True
    request_queue_size = 128

    def verify_request(self, *_):
        self.target.connections += 1
        return True

    def finish_request(self, connection, address):
        target = self.target
        try:
            if target.tls:
                connection = target.tls.wrap_socket(connection, server_side=True, do_handshake_on_connect=False)
            target._sockets.add(connection)
            if target.tls:
                _handshake(connection)
            if target._server is self:
                super().finish_request(connection, address)
        except OSError:
            pass
        finally:
            target._sockets.discard(connection)
            connection.close()


def _handshake(connection):
    try:
        connection.do_handshake()
    except OSError:
        # Closing with unread bytes would reset the connection, and the client could miss the alert.
        connection.shutdown(socket.SHUT_WR)
        while connection.recv(4096):
            pass
        raise


class _Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_POST(self):
        target, length = self.server.target, int(self.headers.get("content-length", 0))
        if length > target.body_max:
            return self.send_error(413)
        request = Request(self.command, self.path, self.headers, self.rfile.read(length))
        if target.tls and (certificate := self.connection.getpeercert()):
            request.client = dict(part[0] for part in certificate["subject"])["commonName"]
        answer = target._answer(request) if len(request.body) == length else None
        self.close_connection = not answer or answer.close
        if answer:
            headers = {"Content-Length": len(answer.body), **answer.headers}
            head = "".join(f"{name}: {value}\r\n" for name, value in headers.items())
            self.wfile.write(f"HTTP/1.1 {answer.status} Scripted\r\n{head}\r\n".encode() + answer.body)

    do_GET = do_PUT = do_PATCH = do_DELETE = do_POST

    def log_message(self, *_):
        pass
