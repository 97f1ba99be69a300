"""Each message is one row of a table without a key, while nodes and PostgreSQL are killed, frozen and replaced."""

import signal

import pytest
from broker import call, until
from database_servers import Postgres
from integration_api import QUICK_RETRY, TIME_LIMIT, Integration, publish, running, running_cluster, sized
from integration_failover import runner_and_other

pytestmark = [TIME_LIMIT, pytest.mark.usefixtures("holdfast_only")]
PART = sized(3_000, 30_000)


@pytest.fixture
def db():
    with Postgres() as server:
        server.sql("CREATE TABLE t (n int)")
        yield server


def save(node, *ports, **more):
    hosts = ",".join(f"127.0.0.1:{port}" for port in ports)
    until(lambda: call(node, "GET", "cluster")[1]["feature_level"] >= 10)
    return Integration(node).put(kind="postgres", topics=["t/#"], url=f"postgres://postgres@{hosts}", table="t",
                                 columns={"n": "${payload}"}, retry=QUICK_RETRY, **more)


def count(db):
    return int(db.sql("SELECT count(*) FROM t"))


def assert_once(out, db, total):
    until(lambda: count(db), lambda found: found >= total)
    out.wait_counts()
    assert db.rows("SELECT count(*), count(DISTINCT n) AS different FROM t") == [(total, total)]


def on_insert(db, statement):
    db.sql(f"CREATE OR REPLACE FUNCTION hook() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN {statement}; RETURN NULL; END $$;"
           "CREATE OR REPLACE TRIGGER hook AFTER INSERT ON t EXECUTE FUNCTION hook()")


def test_kills_of_runners_and_of_the_database_under_load(tmp_path, db):
    # The database loses its last commits in each crash, and is slow enough to be hit in the middle of its work.
    db.sql("ALTER USER postgres SET synchronous_commit = off", "postgres")
    on_insert(db, "PERFORM pg_sleep(0.02)")
    rounds = sized(3, 15)
    with running_cluster(tmp_path) as nodes:
        save(nodes[1], db.port, batch={"messages_max": PART // 60})
        for turn in range(rounds):
            _, runner, out = runner_and_other(nodes)
            publish(out.node, range(turn * PART, (turn + 1) * PART))
            until(lambda: count(db), (turn * PART + PART // 4).__lt__)
            victims = [[runner], [db], [runner, db]][turn % 3]
            for victim in victims:
                victim.kill()
            for victim in victims:
                victim.start()
        assert_once(out, db, rounds * PART)


def test_a_frozen_runner_holds_nobody_up_and_writes_nothing_when_it_wakes(tmp_path, db):
    db.sql("CREATE TABLE gate (); CREATE TABLE hot (n int); INSERT INTO hot VALUES (0)")
    with running_cluster(tmp_path) as nodes:
        save(nodes[1], db.port, timeout="10m")
        publish(nodes[1], [0])
        old, runner, out = runner_and_other(nodes)
        assert_once(out, db, 1)
        on_insert(db, "WHILE NOT EXISTS (TABLE gate) LOOP PERFORM pg_sleep(0.05); END LOOP;"
                      "UPDATE hot SET n = 1 WHERE (SELECT count(*) FROM t) > 1")
        publish(out.node, range(1, PART))
        until(lambda: db.rows("SELECT 1 FROM pg_stat_activity WHERE wait_event = 'PgSleep'"))
        runner.process.send_signal(signal.SIGSTOP)
        try:
            db.sql("INSERT INTO gate DEFAULT VALUES")
            until(lambda: count(db) == PART)
        finally:
            runner.process.send_signal(signal.SIGCONT)
        until(lambda: runner.get("/readyz")[0] == 200)
        publish(out.node, [PART])
        assert_once(out, db, PART + 1)
        assert db.rows("SELECT epoch FROM holdfast_positions")[0][0] > old["epoch"]


def test_the_database_refuses_the_rows_of_an_earlier_epoch(tmp_path, db):
    with running(tmp_path) as node:
        out = save(node, db.port)
        publish(node, [0])
        assert_once(out, db, 1)
        db.sql("UPDATE holdfast_positions SET epoch = epoch + 1000", "postgres")
        publish(node, [1])
        out.wait(lambda status: "a newer run" in str(status["reason"]))
        assert count(db) == 1


def test_a_standby_gets_the_commits_that_it_lacks(tmp_path, db):
    with running(tmp_path) as node:
        publish(node, range(-50, 0))
        out = save(node, db.port)
        publish(node, range(100), topics=2)
        assert_once(out, db, 100)
        with Postgres(primary=db) as standby:
            save(node, standby.port, db.port)
            publish(node, range(100, PART))
            assert_once(out, db, PART)
            db.kill()
            out.wait_state("retrying")
            node.restart()
            assert count(standby) == 100
            standby.sql("SELECT pg_promote()", "postgres")
            assert_once(out, standby, PART)
            assert out.status()["messages"]["lost"] == 0


def test_lost_commits_that_the_log_no_longer_has_are_a_counted_gap(tmp_path, db):
    def first():
        return call(node, "GET", "cluster")[1]["partitions"][0]["first_offset"]

    with running(tmp_path, 'partitions = 1\nretention.bytes = "1MiB"\n') as node, Postgres(primary=db) as standby:
        out = save(node, db.port, standby.port)
        publish(node, range(100), size=1 << 16)
        assert_once(out, db, 100)
        until(first)
        db.kill()
        node.restart()
        standby.sql("SELECT pg_promote()", "postgres")
        status = out.wait(lambda status: status["messages"]["lost"] + count(standby) == 100)
        assert [(gap["from"], gap["to"]) for gap in status["gaps"]] == [(0, status["messages"]["lost"])]
