"""Rows a second of the kind `postgres` beside psql's \\copy of the same rows, in five alternating pairs."""

import pathlib
import re
import statistics
import sys
import tempfile
import time

from database_servers import Postgres
from integration_api import Integration, publish_all, running

ROWS = int(sys.argv[1]) if len(sys.argv) > 1 else 2_000_000


def rate(db, write):
    db.sql("TRUNCATE readings; CHECKPOINT", "postgres")
    start = time.monotonic()
    write()
    seconds = time.monotonic() - start
    assert db.sql("SELECT count(*) FROM readings") == str(ROWS)
    return ROWS / seconds


def drain(out):
    goal = out.status()["messages"]["delivered"] + ROWS
    out.post("resume")
    out.wait(lambda status: status["messages"]["delivered"] >= goal)


def memory(node):
    return int(re.search(r"VmHWM:\s*(\d+)", pathlib.Path(f"/proc/{node.process.pid}/status").read_text())[1]) >> 10


def main():
    with tempfile.TemporaryDirectory() as directory, running(directory) as node, Postgres(options=()) as db:
        db.sql("CREATE TABLE readings (time timestamptz, device text, celsius double precision)")
        out = Integration(node).put(kind="postgres", topics=["plant/+/temperature"], url=db.url.replace("holdfast", "postgres"),
                                    table="readings",
                                    columns={"time": "${timestamp}", "device": "${topic.2}", "celsius": "${payload.c}"})
        out.post("pause")
        publish_all(node, ((f"plant/pump-{n % 1000}/temperature", b'{"c": %.1f}' % (n % 400 / 10)) for n in range(ROWS)))
        before, ratios = memory(node), []
        for _ in range(5):
            own = rate(db, lambda: drain(out))
            out.post("pause")
            out.post("seek", to="earliest")
            db.sql(r"\copy readings TO rows.tsv")
            copy = rate(db, lambda: db.sql(r"\copy readings FROM rows.tsv"))
            ratios.append(own / copy)
            print(f"holdfast {own:,.0f} rows/s, psql {copy:,.0f} rows/s", flush=True)
        print(f"median ratio {statistics.median(ratios):.2f}; peak memory {before} MiB before, {memory(node)} MiB after")


main()
