"""Lines for InfluxDB, ClickHouse and `_bulk`; defaults with a type; the condition `when`."""

import datetime
import itertools
import json
import tomllib

import pytest
from broker import call, until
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


@pytest.mark.parametrize(("settings", "path", "scheme"), [
    ({"database": "a&b", "retention_policy": "week"}, "/write?db=a%26b&rp=week", "Token"),
    ({"bucket": "b", "org": "o"}, "/api/v2/write?precision=ns&bucket=b&org=o", "Token"),
    ({"api": 3, "database": "d"}, "/api/v3/write_lp?precision=nanosecond&db=d", "Bearer")])
def test_each_write_api_gets_its_request(node, name, settings, path, scheme):
    with HttpTarget() as target:
        node.save(name, kind="influx", url=target.url, auth={"kind": "bearer", "token_file": "token"}, **settings,
                  measurement="m", tags={"none": "${topic.9:-}"}, time="${payload.at:=1700000000}", fields={
                      "f": "${payload}", "n": "${payload.x:=null}", "s": '"${payload}"', "t": "${retain}", "u": "${payload}u"})
        send_batch(node, name, name, [7]).wait_counts(delivered=1)
        [request] = target.requests
        assert (request.path, request.headers["Authorization"]) == (path, f"{scheme} t0k")
        assert request.body == b'm f=7,s="7",t=false,u=7u 1700000000000000000\n'


@pytest.mark.long
def test_clickhouse_stores_all_rows_but_the_one_that_it_cannot_read(node, name):
    with ClickHouse() as db:
        db.sql(examples("integration-clickhouse.md", "sql")[0])
        settings = example("integration-clickhouse.md", "JSONEachRow")
        node.save(name, **settings | {"url": settings["url"].replace("http://clickhouse.example:8123", db.url)})
        out = send_batch(node, name, "plant/pump/temperature", [{}, {"c": "hot"}, {"c": [1]}, *({"c": n} for n in range(1500))])
        out.wait_counts(delivered=1501, dead_letter=2)
        assert db.sql("SELECT count(), uniqExact(celsius), any(device) FROM readings") == "1501\t1500\tpump\n"


def test_failed_items_of_a_bulk_request_are_retried_or_dead_letters(node, name, connect):
    seen, statuses = [], {3: [429, 503, 201], 5: [400] * 20, 7: [409]}

    def bulk(request):
        lines = [json.loads(line) for line in request.body.splitlines()]
        numbers = [line["reading"]["n"] for line in lines[1::2]]
        seen.extend(numbers)
        items = [{"create": {"status": statuses.get(n, [201]).pop(0), "error": {"type": "bad", "reason": "no"}}} for n in numbers]
        items[0]["create"]["error"]["value"] = "\ud800" if len(items) > 1 else ""
        return Answer(200, json.dumps({"errors": True, "items": items}).encode())

    with HttpTarget(bulk) as target:
        node.save(name, **example("integration-clickhouse.md", "_bulk") | {"url": target.url + "/plant/_bulk"})
        take = dead_letters(connect(broker=node), name)
        send_batch(node, name, "plant/a", ({"n": n} for n in range(10))).wait_counts(delivered=9, dead_letter=1)
        assert sorted(n for n in seen if n != 5) == [0, 1, 2, 3, 3, 3, 4, 6, 7, 8, 9]
        assert take()[1]["error"].endswith("bad: no") and target.requests[0].headers["Content-Type"] == "application/x-ndjson"


def test_defaults_have_their_type_and_a_condition_selects_messages(node, name, connect):
    with HttpTarget() as target:
        node.save(name, kind="http", url=target.url, when="payload.c > 30 && client_id.startsWith('pump')",
                  template=["${payload.n:=0}", "${payload.n:=null}", "${payload.n:-0}", "${payload.c}",
                            "${time}", "${timestamp}"])
        connect("valve", node).publish(name, '{"c": 40}', 1)
        pump = connect("pump-7", node)
        for payload in ('{"c": 30}', "{}", '{"c": "hot"}', b"\xff", '{"c": 30.5}'):
            pump.publish(name, payload, 1)
        out = Integration(node, name)
        assert "`when` fails" in str(out.wait_counts(delivered=1, skipped=3, dead_letter=2)["errors"])
        *values, time, stamp = target.requests[0].json()
        assert values == [0, None, "0", 30.5] and round(datetime.datetime.fromisoformat(time).timestamp() * 1000) == stamp
        assert out.post("preview")["messages"] == 1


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


def test_a_server_that_refuses_all_publishers_is_waited_for(node, name):
    with HttpTarget(lambda _: Answer(400, b"Please provide either orgID or org")) as target:
        node.save(name, kind="influx", url=target.url, bucket="b", measurement="m", fields={"v": "${payload}"})
        assert "orgID" in node.steps(name)["database"]
        out = send_batch(node, name, f"{name}/first", [0])
        out.wait_counts(dead_letter=1)
        for device in range(3):
            node.publish_all([(f"{name}/{device}", b"1")] * 50)
        assert "several publishers" in out.wait_state("misconfigured")["reason"]
        until(lambda: "several publishers" in str(call(node, "GET", "health")[1]))
        target.script = lambda _: 204
        assert out.wait_counts(delivered=150, dead_letter=1)["state"] == "running"
