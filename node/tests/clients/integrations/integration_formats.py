"""Lines for InfluxDB, VictoriaMetrics and ClickHouse, against these servers."""

import itertools
import json
import tomllib

import pytest
from broker import until
from database_servers import PASSWORD, ClickHouse, Influx, VictoriaMetrics
from http_target import Answer, HttpTarget
from integration_api import TIME_LIMIT, Integration
from target_node import TargetNode, dead_letters, examples

pytestmark = [TIME_LIMIT, pytest.mark.usefixtures("holdfast_only")]
LOGIN = {"kind": "basic", "user": "holdfast", "password_file": "db"}


@pytest.fixture(scope="module")
def started(tmp_path_factory):
    with TargetNode(tmp_path_factory.mktemp("formats"), {"db": PASSWORD, "token": "t0k"}) as node:
        yield node


@pytest.fixture
def node(started):
    yield started
    started.remove_all()


@pytest.fixture(scope="module")
def influx():
    with Influx() as server:
        yield server


def example(page, word):
    return next(tomllib.loads(text) for text in examples(page, "toml") if word in text)


def send_batch(node, name, topic, payloads):
    out = Integration(node, name)
    out.post("pause")
    node.publish_all((topic, json.dumps(payload, indent=1).encode()) for payload in payloads)
    out.post("resume")
    return out


def test_each_message_is_one_point_also_after_a_partial_write_a_crash_and_a_repeat(node, influx, name, connect):
    node.save(name, **example("integration-influx.md", "measurement") | {"url": influx.url, "auth": LOGIN})
    take = dead_letters(connect(broker=node), name)
    out = send_batch(node, name, "plant/pump/temperature", [{"c": 0.5}])
    out.wait_counts(delivered=1)
    influx.kill()
    send_batch(node, name, "plant/pump/temperature", ({"c": "hot" if n == 700 else n} for n in range(2000)))
    out.wait_state("retrying")
    influx.start()
    out.wait_counts(delivered=2000, dead_letter=1)
    payload, letter = take()
    assert b"hot" in payload and "field type conflict" in letter["error"]
    out.post("seek", to="earliest")
    out.wait_counts(delivered=4000)
    points = influx.rows("SELECT * FROM temperature")
    assert [point["celsius"] for point in points] == [0.5, *range(700), *range(701, 2000)]
    assert len({point["time"] // 10**6 for point in points}) < 1000


@pytest.mark.parametrize("place", ["tags", "fields"])
def test_no_text_leaves_its_place_in_a_line(node, influx, name, place):
    parts = {"tags": {}, "fields": {"z": "${payload.n}i"}}
    parts[place]["s"] = "${payload.s}"
    node.save(name, kind="influx", url=influx.url, auth=LOGIN, database="plant", measurement=f"{place} a,b", **parts,
              raw_line_breaks=True)
    texts = ["".join(chars) for chars in itertools.product('a ,="\\\n', repeat=3)] + ['x" 1\nforged v=1 1\n']
    out = send_batch(node, name, name, ({"n": n, "s": text} for n, text in enumerate(texts)))
    out.wait(lambda status: sum(status["messages"].values()) == len(texts))
    assert {point["z"]: point["s"] for point in influx.rows(f'SELECT * FROM "{place} a,b"')} == {
        n: text for n, text in enumerate(texts) if place == "fields" or not {"\\", "\n"} & set(text.replace("\\a", ""))}
    assert not influx.rows("SELECT * FROM forged")


def test_a_line_break_in_a_string_field_is_escaped_by_default(node, influx, name):
    node.save(name, kind="influx", url=influx.url, auth=LOGIN, database="plant", measurement=name, fields={"s": "${payload.s}"})
    send_batch(node, name, name, [{"s": "a\r\nb"}]).wait_counts(delivered=1)
    assert [point["s"] for point in influx.rows(f"SELECT * FROM {name}")] == [r"a\r\nb"]


@pytest.mark.long
def test_no_string_field_writes_another_series_in_victoria_metrics(node, name):
    texts = ["".join(chars) for chars in itertools.product('a ,="\\\n\r', repeat=3)]
    texts += ["x\nm,device=other s=1\n", '",other=1,x="']
    with VictoriaMetrics() as server:
        # The whole payload is JSON with line breaks of its own.
        node.save(name, kind="influx", url=server.url, database="plant", measurement="m", tags={"device": "${payload.n}"},
                  fields={"s": "${payload.s}", "whole": "${payload}"})
        send_batch(node, name, name, ({"n": n, "s": text} for n, text in enumerate(texts))).wait_counts(delivered=len(texts))
        expected = {(field, str(n)) for field in ("m_s", "m_whole") for n in range(len(texts))}
        until(lambda: {(labels["__name__"], labels.get("device")) for labels in server.series()}, lambda found: found == expected)


@pytest.mark.long
def test_clickhouse_stores_all_rows_but_the_one_that_it_cannot_read(node, name):
    with ClickHouse() as db:
        db.sql(examples("integration-clickhouse.md", "sql")[0])
        settings = example("integration-clickhouse.md", "JSONEachRow")
        node.save(name, **settings | {"url": settings["url"].replace("http://clickhouse.example:8123", db.url)})
        out = send_batch(node, name, "plant/pump/temperature", [{}, {"c": "hot"}, {"c": [1]}, *({"c": n} for n in range(1500))])
        out.wait_counts(delivered=1501, dead_letter=2)
        assert db.sql("SELECT count(), uniqExact(celsius), any(device) FROM readings") == "1501\t1500\tpump\n"


def test_the_test_of_influx_checks_database_and_login_and_writes_nothing(node, influx, name):
    settings = {"kind": "influx", "topics": ["t"], "url": influx.url, "auth": LOGIN, "database": "plant",
                "measurement": name, "fields": {"v": "1"}}
    assert node.steps(name, settings=settings)["database"] is None and not influx.rows(f"SELECT * FROM {name}")
    assert "database not found" in node.steps(name, settings=settings | {"database": "other"})["database"]
    assert "401" in node.steps(name, settings=settings | {"auth": LOGIN | {"password_file": "token"}})["database"]
    with HttpTarget(lambda _: Answer(400, b"incoming write was empty")) as target:
        assert node.steps(name, settings=settings | {"url": target.url, "api": 3})["database"] is None


@pytest.mark.long
def test_the_test_of_influx_passes_at_victoria_metrics(node, name):
    with VictoriaMetrics() as server:
        settings = {"kind": "influx", "topics": ["t"], "url": server.url, "auth": LOGIN, "database": "plant",
                    "measurement": name, "fields": {"v": "1"}}
        assert node.steps(name, settings=settings)["database"] is None


def test_each_element_of_a_list_is_one_point_also_after_a_repeat(node, influx, name):
    node.save(name, kind="influx", url=influx.url, auth=LOGIN, database="plant", measurement=name, each="${payload}",
              fields={"n": "${item}i"})
    out = send_batch(node, name, name, [[], *([n, n + 1, n + 2] for n in range(0, 600, 3))])
    out.wait_counts(delivered=200, skipped=1)
    out.post("seek", to="earliest")
    out.wait_counts(delivered=400)
    assert sorted(point["n"] for point in influx.rows(f"SELECT * FROM {name}")) == list(range(600))
