"""An S3 store in memory, with the rules of those that cannot run here. It checks no signature.

It is also an HTTP proxy whose tunnels all lead to itself. So `BUCKET.localhost` needs no DNS, and no request leaves the machine.
"""

import base64
import hashlib
import html
import http.server
import ssl
import threading
import urllib.parse

NAMESPACE = "http://s3.amazonaws.com/doc/2006-03-01/"


class ObjectStore(http.server.ThreadingHTTPServer):
    """`before` and `after` get the name of each action. They may wait, or return a status to respond with, or "drop" to close the
    connection. `after` runs when the action has had its effect.
    """

    def __init__(self, parts_max=10_000, equal_parts=False, path_style=True, certificate=None, namespace=True):
        """R2 has `equal_parts`, Scaleway a `parts_max` of 1,000, Alibaba OSS no `path_style`, and Backblaze has sent no
        `namespace`.
        """
        super().__init__(("127.0.0.1", 0), Handler)
        self.parts_max, self.equal_parts, self.path_style = parts_max, equal_parts, path_style
        self.before = self.after = lambda _: None
        self.uploads, self.objects, self.actions, self.hosts = {}, {}, [], []
        self.attributes = f' xmlns="{NAMESPACE}"' if namespace else ""
        # The key id and the session token of each action, and the key ids that are refused.
        self.keys, self.expired = [], set()
        self.tls = certificate and ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        if certificate:
            self.tls.load_cert_chain(certificate)
        self.proxy = f"http://127.0.0.1:{self.server_port}"

    def __enter__(self):
        threading.Thread(target=self.serve_forever, args=(0.02,), daemon=True).start()
        return self

    def __exit__(self, *_):
        self.shutdown()
        self.server_close()

    def handle_error(self, *_):
        """Clients refuse certificates, and are killed."""

    def part_sizes(self, name):
        return [len(part) for part in self.objects[name]["parts"].values()]

    def page(self, bucket, query):
        """A page of ListObjectsV2 with a delimiter. It has two objects. Each is a second newer than the one stored before it."""
        prefix = f"{bucket.rstrip('/')}/{query['prefix']}"
        times = {name: f"2027-01-01T00:00:{second:02}.000Z" for second, name in enumerate(self.objects)}
        names = sorted(name for name in self.objects if name.startswith(prefix) and query["delimiter"] not in name[len(prefix):])
        start = int(query.get("continuation-token", 0))
        fields = [f"<Contents><Key>{html.escape(name.partition('/')[2])}</Key><Size>{sum(self.part_sizes(name))}</Size>"
                  f"<LastModified>{times[name]}</LastModified></Contents>" for name in names[start:start + 2]]
        if start + 2 < len(names):
            fields.append(f"<IsTruncated>true</IsTruncated><NextContinuationToken>{start + 2}</NextContinuationToken>")
        return f"<ListBucketResult{self.attributes}>{''.join(fields)}</ListBucketResult>".encode()

    def act(self, action, name, query, headers, body):
        """Returns status, headers and body."""
        if action == "list":
            return 200, {}, self.page(name, query)
        if action == "create":
            number = str(len(self.actions))
            self.uploads[number] = {"parts": {}, "meta": {key: value for key, value in headers.items() if "-meta-" in key}}
            result = "InitiateMultipartUploadResult"
            return 200, {}, f'<{result}{self.attributes}><UploadId>{number}</UploadId></{result}>'.encode()
        if action in ("head", "get"):
            found = self.objects.get(name)
            return (200, found["meta"], b"".join(found["parts"].values())) if found else error(404, "NoSuchKey")
        upload = self.uploads.get(query["uploadId"])
        if not upload:
            return error(404, "NoSuchUpload")
        if action == "part":
            digest = hashlib.md5(body).digest()
            if int(query["partNumber"]) > self.parts_max or base64.b64decode(headers["content-md5"]) != digest:
                return error(400, "InvalidArgument")
            upload["parts"][query["partNumber"]] = body
            return 200, {"etag": f'"{digest.hex()}"'}, b""
        if action == "complete":
            *full, last = map(len, upload["parts"].values())
            if any(size < 5 << 20 or (self.equal_parts and (size != full[0] or size < last)) for size in full):
                return error(400, "InvalidPart")
            self.objects[name] = upload
        del self.uploads[query["uploadId"]]
        return 200, {}, b"<CompleteMultipartUploadResult></CompleteMultipartUploadResult>"


def error(status, code):
    return status, {}, f"<Error><Code>{code}</Code></Error>".encode()


class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_CONNECT(self):
        self.send_response(200)
        self.end_headers()
        self.close_connection = False
        if self.server.tls:
            self.request = self.server.tls.wrap_socket(self.request, server_side=True)
            self.setup()

    def serve(self):
        store, url = self.server, urllib.parse.urlsplit(self.path)
        query = dict(urllib.parse.parse_qsl(url.query, keep_blank_values=True))
        body = self.rfile.read(int(self.headers.get("content-length", 0)))
        of_post = "create" if "uploads" in query else "complete"
        of_get = "list" if "list-type" in query else "get"
        action = {"POST": of_post, "PUT": "part", "DELETE": "abort", "GET": of_get}.get(self.command, self.command.lower())
        store.actions.append(action)
        store.hosts.append(self.headers["host"])
        key = query.get("X-Amz-Credential", "").split("/")[0]
        store.keys.append((key, query.get("X-Amz-Security-Token")))
        bucket, is_in_host, _ = self.headers["host"].partition(".localhost")
        name = bucket + url.path if is_in_host else url.path[1:]
        fault = store.before(action) or (None if is_in_host or store.path_style else 403)
        fault = fault or (400 if key in store.expired else None)
        if not fault:
            status, headers, content = store.act(action, name, query, self.headers, body)
            fault = store.after(action)
        if fault == "drop":
            self.close_connection = True
            return
        if fault:
            status, headers, content = error(fault, "Fault")
        self.send_response(status)
        for header in {**headers, "content-length": len(content)}.items():
            self.send_header(*header)
        self.end_headers()
        self.wfile.write(b"" if action == "head" else content)

    do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = serve

    def finish(self):
        super().finish()
        self.request.close()

    def log_message(self, *_):
        pass
