"""The kind `postgres` against a real server: values, refused rows, keys, and mistakes of the set-up."""

import json
import re
import shutil
import time
import tomllib
from concurrent.futures import ThreadPoolExecutor

import pytest
from broker import until
from database_servers import PASSWORD, Postgres
from integration_api import TIME_LIMIT, Integration
from target_node import TargetNode, dead_letters, examples

pytestmark = [TIME_LIMIT, pytest.mark.usefixtures("holdfast_only")]


@pytest.fixture(scope="module")
def started(tmp_path_factory):
    node = TargetNode(tmp_path_factory.mktemp("postgres"), {"db": PASSWORD, "wrong": "barley", "key": "k" * 32})
    node.config += f'access.key_file = "{node.secrets}/key"\n'
    with node, Postgres(node.secrets) as db:
        yield node, db


@pytest.fixture
def db(started):
    yield started[1]
    started[0].remove_all()
    started[1].sql("DROP TABLE IF EXISTS t")


@pytest.fixture
def node(started):
    return started[0]


def document(db, **more):
    return {"kind": "postgres", "topics": ["t/#"], "url": db.url, "password_file": "db", "table": "t",
            "columns": {"n": "${payload}"}, **more}


def save(node, db, name, **more):
    node.save(name, **document(db, **more))
    return Integration(node, name)


def send(node, *payloads):
    node.publish_all(("t/a", payload if isinstance(payload, bytes) else json.dumps(payload).encode()) for payload in payloads)


def test_the_example_of_the_manual_fits_the_table_that_the_test_prints(node, db, name):
    settings = tomllib.loads(examples("integration-postgres.md", "toml")[0]) | {"url": db.url, "password_file": "db"}
    db.sql(re.search("CREATE TABLE.*;", node.steps(name, settings=settings)["table"])[0])
    assert node.steps(name, settings=settings) == dict.fromkeys(["resolve", "connect", "login", "table", "positions"])
    node.save(name, **settings)
    node.publish_all([("plant/pump/temperature", b'{"c": 21.5}')])
    node.wait_delivered(name, 1)
    assert db.rows("SELECT device, celsius, extract(epoch FROM time) FROM readings") == [
        ("pump", 21.5, pytest.approx(time.time(), abs=300))]
    assert ["celsius", "21.5"] in Integration(node, name).post("preview")["requests"][0]["headers"]


@pytest.mark.parametrize("action", ["publish", "stop"])
def test_an_error_of_the_condition_is_a_dead_letter_between_rows_of_framed_json(node, db, name, action):
    db.sql("CREATE TABLE t (n jsonb)")
    out = save(node, db, name, when="payload.n > 0", when_error="dead_letter", dead_letter=action)
    send(node, b'\xef\xbb\xbf{"n": 1}', {"n": "2"}, b'{"n": 3}\0')
    if action == "stop":
        node.wait_error(name, "`when` fails")
    else:
        out.wait_counts(delivered=2, dead_letter=1)
    assert db.rows("SELECT n->>'n' FROM t ORDER BY 1") == [("1",), ("3",)][:1 if action == "stop" else 2]


@pytest.mark.parametrize("key", [[], ["id"]])
def test_values_are_converted_to_their_columns_and_stay_text(node, db, name, key):
    db.sql('CREATE TABLE t (id text UNIQUE, "a"";--" text, j jsonb, b bytea, part jsonb, i int, at timestamptz, no bool)')
    out = save(node, db, name, key=key, columns={
        "id": "${id}", 'a";--': "${payload.s}", "j": "${payload}", "b": "${payload}", "part": "${payload.s}",
        "i": "${payload.i}", "at": "${payload.at}", "no": "${payload.no:=null}"})
    texts = ["'); DROP TABLE t; --", "a\tb\r\n\\.\nc\\", "\\N", "null", "", '{"\u00e4\U0001f41f']
    times = [1700000000.25, 1700000000250, "2023-11-14T23:13:20.25+01:00"] * 2
    payloads = [{"s": text, "i": float(i), "at": times[i]} for i, text in enumerate(texts)]
    send(node, *payloads)
    out.wait_counts(delivered=len(texts))
    assert [row[1:] for row in db.rows("SELECT * FROM t ORDER BY i")] == [
        (one["s"], one, "\\x" + json.dumps(one).encode().hex(), one["s"], one["i"], "2023-11-14T22:13:20.25+00:00", None)
        for one in payloads]


@pytest.mark.parametrize("key", [[], ["n"]])
def test_a_refused_row_is_a_dead_letter_and_any_number_of_retries_writes_it_once(node, db, name, connect, key):
    db.sql(f"CREATE TABLE t (n varchar(4) {'UNIQUE' if key else ''} CONSTRAINT odd CHECK (n NOT LIKE '%7'))")
    out, take = save(node, db, name, key=key), dead_letters(connect(broker=node), name)
    out.post("pause")
    send(node, 12345, b"\xff", b"\0", *range(1000))
    out.post("resume")
    out.wait_counts(delivered=900, dead_letter=103)
    errors = {payload: letter["error"] for payload, letter in (take() for _ in range(103))}
    assert "too long" in errors[b"12345"] and 'constraint "odd"' in errors[b"17"] and "no value" in errors[b"\xff"]
    out.post("dead_letters/retry")
    out.wait_counts(delivered=900, dead_letter=206)
    db.sql("ALTER TABLE t DROP CONSTRAINT odd")
    finished = 1106
    for _ in range(2):
        finished += out.post("dead_letters/retry", again=True)["retried"]
        until(lambda: sum(out.wait_counts(delivered=1000)["messages"].values()), finished.__eq__)
    assert db.rows("SELECT count(*), count(DISTINCT n) AS different FROM t") == [(1000, 1000)]


def test_with_stop_nothing_passes_a_refused_row_and_the_log_has_no_value(node, db, name):
    db.sql("CREATE TABLE t (n int)")
    out = save(node, db, name, dead_letter="stop")
    send(node, 1, "private", 2)
    partition, offset = map(int, re.findall(r"\d+", out.wait_state("misconfigured")["reason"])[:2])
    assert db.rows("TABLE t") == [(1,)] and "private" not in "".join(node.lines)
    out.post("skip", partition=partition, offset=offset)
    until(lambda: db.rows("TABLE t") == [(1,), (2,)])


def test_a_key_keeps_the_newest_row_and_needs_an_index(node, db, name):
    db.sql("CREATE TABLE t (device text, n int, time timestamptz)")
    out = save(node, db, name, key=["device"], columns={"device": "${topic.2}", "n": "${payload}", "time": "${time}"})
    send(node, 0.5)
    reason = out.wait_state("misconfigured")["reason"]
    node.publish_all((f"t/{'ab'[n % 2]}", b"%d" % n) for n in range(1000))
    db.sql(re.search("CREATE UNIQUE INDEX.*;", reason)[0])
    out.wait_counts(delivered=1000, dead_letter=1)
    db.sql("ALTER TABLE t ALTER n TYPE float")
    out.post("dead_letters/retry")
    out.wait_counts(delivered=1001)
    assert db.rows("SELECT device, n FROM t ORDER BY 1") == [("a", 998), ("b", 999)]


def test_only_a_seek_or_a_new_integration_writes_a_message_again(node, db, name, connect):
    db.sql("CREATE TABLE t (n int)")
    client = connect(broker=node)
    out = save(node, db, name, topics=["again/a"])
    for n in range(20):
        client.publish(f"kept/{n}", "2", 1, retain=True)
    client.publish("again/a", "1", 1)
    out.wait_counts(delivered=1)
    out.post("seek", to="earliest")
    out.wait_counts(delivered=2)
    save(node, db, name, topics=["again/a", "kept/#"], retained=True).wait_counts(delivered=22)
    node.remove_all()
    save(node, db, name, topics=["again/a"], start="earliest")
    until(lambda: db.rows("SELECT n, count(*) FROM t GROUP BY n ORDER BY n"), [(1, 3), (2, 20)].__eq__)


def test_a_user_without_the_right_to_create_is_told_the_way_out(node, db, name):
    db.sql("CREATE TABLE t (n int); DROP TABLE IF EXISTS holdfast_positions")
    guest = db.url.replace("holdfast", "guest")
    assert "permission denied for table t" in node.steps(name, settings=document(db, url=guest))["table"]
    db.sql("GRANT INSERT ON t TO guest; ALTER TABLE t ENABLE ROW LEVEL SECURITY; CREATE POLICY small ON t WITH CHECK (n < 5)")
    assert "exactly_once = false" in node.steps(name, settings=document(db, url=guest))["positions"]
    save(node, db, name, url=guest)
    send(node, 9, 1)
    node.wait_error(name, "exactly_once = false")
    save(node, db, name, url=guest, exactly_once=False).wait_counts(delivered=1, dead_letter=1)
    assert db.rows("TABLE t") == [(1,)]


def test_a_table_that_another_transaction_creates_at_the_same_time_is_used(node, db, name):
    db.sql("CREATE TABLE t (n int); DROP TABLE IF EXISTS holdfast_replays")
    with ThreadPoolExecutor() as pool:
        # It commits when the node waits for it.
        other = pool.submit(db.sql, """BEGIN; SET LOCAL statement_timeout = '1min';
            CREATE TABLE holdfast_replays (cluster text, integration text, message text,
                                           PRIMARY KEY (cluster, integration, message));
            DO $$ BEGIN WHILE NOT EXISTS (SELECT FROM pg_locks WHERE NOT granted) LOOP PERFORM pg_sleep(0.01); END LOOP; END $$;
            COMMIT""")
        until(lambda: db.rows("SELECT pid FROM pg_stat_activity WHERE wait_event = 'PgSleep'"))
        assert node.steps(name, settings=document(db))["positions"] is None
        other.result()


def test_each_mistake_is_named_and_tls_is_verified(node, db, name):
    db.sql("CREATE TABLE t (n jsonb NOT NULL, other int)")
    with Postgres() as plain:
        for change, step, text in [
            ({"password_file": "wrong"}, "login", "password authentication failed"),
            ({"password_file": "missing"}, "login", "no file"),
            ({"password_file": None}, "login", "password missing"),
            ({"columns": {"N": "1"}}, "table", 'no column "N"'),
            ({"columns": {"other": "1"}}, "table", '"n" is NOT NULL'),
            ({"url": db.url + "?sslmode=require"}, "tls", "authority"),
            ({"url": plain.url, "tls": {"ca_file": "ca.pem"}}, "tls", "does not offer TLS"),
            # Only the resolver takes this short form for loopback, so it stands for a server elsewhere.
            ({"url": plain.url.replace("127.0.0.1", "127.1")}, "tls", "`?sslmode=disable` at the end of `url`"),
            ({"url": plain.url.replace("127.0.0.1", "127.1") + "?sslmode=disable"}, "table", '"t"'),
            ({"url": f"postgres://holdfast@{node.http}/postgres"}, "resolve", "belongs to this cluster"),
        ]:
            assert text in node.steps(name, settings=document(db, **change))[step]
    for change, text in [({"url": db.url.replace("@", ":barley@")}, "password_file"), ({"table": "${topic}"}, "placeholders"),
                         ({"url": db.url + "?sslmode=prefer"}, "never falls back"), ({"key": ["x"]}, "`key`"),
                         ({"columns": {"${topic}": ""}}, "placeholders"), ({"concurrency": 2}, "`concurrency`")]:
        status, answer = node.api("PUT", name, document(db, **change))
        assert status == 400 and text in answer["detail"] and "barley" not in answer["detail"]
    sealed = document(db, tls={"ca_file": "ca.pem"}, password=PASSWORD)
    del sealed["password_file"]
    node.save(name, **sealed)
    shown = node.api("GET", name)[1]
    steps = node.steps(name, settings=shown, send=True)
    assert shown["password"] == "***" and "tls" in steps and not any(steps.values())
    assert db.rows("SELECT n FROM t") == [({"test": True},)]
    assert "again" in node.api("PUT", name, shown | {"url": plain.url})[1]["detail"]


def test_a_slow_trigger_that_raises_a_code_of_its_own_stops_no_other_row(node, db, name):
    db.sql("""CREATE TABLE t (n int); CREATE FUNCTION slow() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
                  IF NEW.n = 0 THEN RAISE insufficient_privilege; END IF; PERFORM pg_sleep(0.003); RETURN NEW; END $$;
              CREATE TRIGGER slow BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION slow()""")
    out = save(node, db, name, timeout="1s")
    out.post("pause")
    send(node, *range(1000))
    out.post("resume")
    out.wait_counts(delivered=999, dead_letter=1)


def test_a_node_that_returns_to_a_copy_of_its_directory_writes_each_new_message(node, db, name, tmp_path):
    def restart_after(change):
        node.stop()
        change()
        node.start()

    def return_to_copy():
        shutil.rmtree(data)
        shutil.copytree(tmp_path / "copy", data)

    data = node.directory / node.DATA
    db.sql("CREATE TABLE t (n int)")
    save(node, db, name)
    for numbers, change in [(range(5), lambda: shutil.copytree(data, tmp_path / "copy")), (range(5, 35), return_to_copy),
                            (range(35, 55), lambda: None)]:
        send(node, *numbers)
        expected = [(number,) for number in range(numbers.stop)]
        until(lambda: db.rows("SELECT n FROM t ORDER BY n"), expected.__eq__)
        restart_after(change)
