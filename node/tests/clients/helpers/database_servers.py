"""Debian's PostgreSQL, InfluxDB, VictoriaMetrics and ClickHouse on loopback. Use each in `with`."""

import contextlib
import json
import os
import pathlib
import shutil
import signal
import socket
import subprocess
import tempfile
import urllib.parse
import urllib.request

from broker import until

PASSWORD = "open sesame"
# PostgreSQL does not run as root.
USER = "nobody" if os.geteuid() == 0 else None


def free_port():
    with socket.create_server(("127.0.0.1", 0)) as free:
        return free.getsockname()[1]


class Server:
    process = None

    def __init__(self):
        self.directory, self.port = pathlib.Path(tempfile.mkdtemp()), free_port()
        self.url = f"http://127.0.0.1:{self.port}"
        self.own(self.directory)

    def __enter__(self):
        return self.start()

    def __exit__(self, *_):
        self.kill()
        shutil.rmtree(self.directory)

    def own(self, path):
        if USER:
            shutil.chown(path, USER)

    def write(self, name, text):
        path = self.directory / name
        path.write_text(text)
        path.chmod(0o600)
        self.own(path)
        return path

    def start(self):
        def is_ready():
            assert self.process.poll() is None, (self.directory / "log").read_text()
            with contextlib.suppress(OSError):
                return self.ping()

        with (self.directory / "log").open("a") as log:
            self.process = subprocess.Popen(self.command(), cwd=self.directory, user=USER, stdout=log, stderr=log)
        until(is_ready)
        return self

    def kill(self, how=signal.SIGKILL):
        if self.process:
            self.process.send_signal(how)
            self.process.wait()

    def ping(self):
        return self.http("/ping") is not None

    def http(self, path, body=None):
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(self.url + path, body) as answer:
            return answer.read()


def postgres_program(name):
    return max(pathlib.Path("/usr/lib/postgresql").glob(f"*/bin/{name}"), default=name)


class Postgres(Server):
    """The user `holdfast` may create tables, and `guest` may not. With `primary` it is a standby that gets no further commit."""

    def __init__(self, certificates=None, primary=None, options=("fsync=off",)):
        super().__init__()
        self.url, self.options = f"postgres://holdfast@127.0.0.1:{self.port}/postgres", list(options)
        if primary:
            self.run("pg_basebackup", "-Ddata", "-Upostgres", "-h127.0.0.1", f"-p{primary.port}", "-cfast", "--no-sync")
            self.write("data/standby.signal", "")
            return
        self.run("initdb", "-Ddata", "-Upostgres", "-EUTF8", "--no-locale", "--no-sync")
        self.write("data/pg_hba.conf", "host all,replication postgres all trust\nhost all all all scram-sha-256\n")
        users = "".join(f"CREATE USER {name} PASSWORD '{PASSWORD}';" for name in ("holdfast", "guest"))
        self.run("postgres", "--single", "-F", "-Ddata", "postgres",
                 text=users + "REVOKE CREATE ON SCHEMA public FROM PUBLIC; GRANT ALL ON SCHEMA public TO holdfast\n")
        if certificates:
            self.write("data/server.crt", (certificates / "server.pem").read_text())
            self.write("data/server.key", (certificates / "server.key").read_text())
            self.options.append("ssl=on")

    def run(self, program, *arguments, text=""):
        done = subprocess.run([postgres_program(program), *arguments], input=text, cwd=self.directory, user=USER, check=False,
                              env={"PGPASSWORD": PASSWORD, "PATH": os.environ["PATH"]}, capture_output=True, text=True)
        if done.returncode:
            raise OSError(done.stderr)
        return done.stdout

    def command(self):
        options = [f"port={self.port}", "listen_addresses=127.0.0.1", "unix_socket_directories=", "timezone=UTC", *self.options]
        return [postgres_program("postgres"), "-Ddata", *(f"--{option}" for option in options)]

    def kill(self, how=signal.SIGQUIT):
        """SIGQUIT ends all its processes at once, as a crash does."""
        super().kill(how)

    def ping(self):
        return self.sql("SELECT 1")

    def sql(self, statements, user="holdfast"):
        return self.run("psql", "-XAtq", "-vON_ERROR_STOP=1", self.url.replace("holdfast", user), text=statements).strip()

    def rows(self, query):
        found = json.loads(self.sql(f"SELECT coalesce(json_agg(found), '[]') FROM ({query}) found", "postgres"))
        return [tuple(row.values()) for row in found]


class Influx(Server):
    """It asks for the user `holdfast`."""

    def command(self):
        return ["influxd", "-config", self.write("config", (
            'reporting-enabled = false\nreporting-disabled = true\nbind-address = "127.0.0.1:0"\n[meta]\ndir = "meta"\n'
            '[data]\ndir = "data"\nwal-dir = "wal"\n[monitor]\nstore-enabled = false\n'
            f'[http]\nbind-address = "127.0.0.1:{self.port}"\nauth-enabled = true\n'))]

    def __enter__(self):
        self.start().rows(f"CREATE USER holdfast WITH PASSWORD '{PASSWORD}' WITH ALL PRIVILEGES")
        self.rows("CREATE DATABASE plant")
        return self

    def rows(self, query):
        parameters = urllib.parse.urlencode({"q": query, "db": "plant", "epoch": "ns", "u": "holdfast", "p": PASSWORD})
        [result] = json.loads(self.http(f"/query?{parameters}", b""))["results"]
        assert "error" not in result, result
        return [dict(zip(series["columns"], row, strict=True)) for series in result.get("series", []) for row in series["values"]]


class VictoriaMetrics(Server):
    def command(self):
        return ["victoria-metrics", f"-httpListenAddr=127.0.0.1:{self.port}", "-storageDataPath=data"]

    def series(self):
        """The labels of all series."""
        self.http("/internal/force_flush")
        lines = self.http("/api/v1/export?" + urllib.parse.urlencode({"match[]": '{__name__!=""}'})).splitlines()
        return [json.loads(line)["metric"] for line in lines]


class ClickHouse(Server):
    def command(self):
        config = self.write("config.xml", f"""<yandex>
            <listen_host>127.0.0.1</listen_host><http_port>{self.port}</http_port><path>{self.directory}/</path>
            <mark_cache_size>1000000</mark_cache_size><timezone>UTC</timezone><logger><console>1</console></logger>
            <profiles><default/></profiles><quotas><default/></quotas>
            <users><default><password/><networks><ip>127.0.0.1</ip></networks><profile>default</profile><quota>default</quota>
            </default></users></yandex>""")
        return [shutil.which("clickhouse-server") or "/usr/sbin/clickhouse-server", f"--config-file={config}"]

    def sql(self, statement):
        return self.http("/", statement.encode()).decode()
