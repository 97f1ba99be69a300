"""nginx in front of a node, with the lines of docs/guides/console.md."""

import contextlib
import os
import re
import shutil
import socket
import subprocess

from tab import ROOT


@contextlib.contextmanager
def below_a_path(node, folder):
    """Yields the address of the console below /x/y/. /x/y reaches the node too, as with proxies that do not redirect it."""
    location = re.search(r"```nginx\n(.*?)```", (ROOT / "docs/guides/console.md").read_text(), re.DOTALL)[1]
    location = location.replace("/holdfast/", "/x/y/").replace("127.0.0.1:8083", node.http)
    temporary = "".join(f"{kind}_temp_path {kind};" for kind in ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"])
    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.setblocking(False)
        address = "127.0.0.1:%d" % listener.getsockname()[1]
        (folder / "nginx.conf").write_text(f"""
            daemon off; pid nginx.pid; events {{}}
            http {{ access_log off; proxy_max_temp_file_size 0; {temporary}
                server {{ listen {address}; root .; {location} location = /x/y {{ proxy_pass http://{node.http}/; }} }} }}""")
        # nginx takes over the sockets that this variable names.
        process = subprocess.Popen([shutil.which("nginx") or "/usr/sbin/nginx", "-p", folder, "-c", "nginx.conf", "-e", "stderr"],
                                   env={**os.environ, "NGINX": f"{listener.fileno()};"}, pass_fds=[listener.fileno()])
    try:
        yield f"http://{address}/x/y/"
    finally:
        process.terminate()
        process.wait()
