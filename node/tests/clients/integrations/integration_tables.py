"""Ordinary tables of a real PostgreSQL: precisions, times, arrays, lists, and tables that take no row."""

import json

import pytest
from database_servers import PASSWORD, Postgres
from integration_api import TIME_LIMIT
from integration_postgres import document, save, send
from target_node import TargetNode

pytestmark = [TIME_LIMIT, pytest.mark.usefixtures("holdfast_only")]
NOON = [
    "2026-03-01T14:00:00+02:00", "2026-03-01T12:00:00", "2026-03-01 12:00", "2026-03-01 08:30:00-0330", "20260301T120000Z",
    "2026/03/01 12:00:00,0 UTC", "Sun, 01 Mar 2026 12:00:00 GMT", "March 1, 2026 12:00 PM", "Sun Mar  1 12:00:00 2026",
    "1.7723664E9", "1.7723664e+12", 1772366400, "2026-03-01T14:0:0+2", '"2026-03-01T12:00:00Z"',
]
AMBIGUOUS = ["01/03/2026", "01.03.2026 12:00", "26-03-01", "2026-03-01 12:00 IST", "2026-03-01 12:00 UTC+2", "20260301",
             202603011200, 260301120000, "yesterday", "2026-02-30", "9999-12-31T23:59:59-23:00", -1, True]


@pytest.fixture(scope="module")
def started(tmp_path_factory):
    node = TargetNode(tmp_path_factory.mktemp("tables"), {"db": PASSWORD})
    with node, Postgres() as db:
        db.sql("ALTER USER holdfast SET timezone = 'Asia/Tokyo'")
        yield node, db


@pytest.fixture
def db(started):
    yield started[1]
    started[0].remove_all()
    started[1].sql("DROP TABLE IF EXISTS t")


@pytest.fixture
def node(started):
    return started[0]


def backlog(out, *publishers):
    """Each list of payloads comes from another client."""
    out.post("pause")
    out.wait_state("paused")
    for payloads in publishers:
        send(out.node, *payloads)
    out.post("resume")
    return out


@pytest.mark.parametrize(("kind", "keys"), [
    ("timestamptz(0)", [1772366400.1, 1772366400.2]), ("numeric(4,1)", [1.01, 1.02]), ("varchar(1)", ["a", "a "])])
def test_keys_that_the_column_makes_equal_give_one_row(node, db, name, kind, keys):
    db.sql(f"CREATE TABLE t (k {kind} PRIMARY KEY, n int)")
    out = save(node, db, name, key=["k"], columns={"k": "${payload.1}", "n": "${payload.0}"})
    backlog(out, enumerate(keys * 5)).wait_counts(delivered=10, dead_letter=0)
    assert db.rows("SELECT n FROM t") == [(9,)]


def test_an_unknown_error_waits_until_another_row_shows_that_the_table_works(node, db, name):
    db.sql("""CREATE TABLE t (n int);
              CREATE FUNCTION half() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN IF NEW.n > 0 THEN RETURN NEW; END IF; END $$;
              CREATE TRIGGER half BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION half()""")
    out = backlog(save(node, db, name), [1, 0, 2, 0])
    status = out.wait_state("misconfigured")
    assert "2F005" in status["reason"] and status["messages"]["dead_letter"] == 1
    send(node, 3)
    out.wait_counts(delivered=3, dead_letter=2)


@pytest.mark.parametrize(("table", "repair"), [
    ("(n int) PARTITION BY RANGE (n)", "CREATE TABLE rest PARTITION OF t DEFAULT"),
    ("(n int, id serial); ALTER SEQUENCE t_id_seq MAXVALUE 300", "ALTER SEQUENCE t_id_seq NO MAXVALUE")])
def test_a_table_that_takes_no_row_loses_no_message(node, db, name, table, repair):
    db.sql(f"CREATE TABLE t {table}")
    out = backlog(save(node, db, name), range(400), range(400, 500))
    assert "several publishers" in out.wait_state("misconfigured")["reason"]
    db.sql(repair)
    assert out.wait_counts(delivered=500, dead_letter=0)["state"] == "running"
    assert db.rows("SELECT n FROM t") == [(n,) for n in range(500)]


def test_rows_wait_for_a_table_that_only_their_trigger_needs(node, db, name):
    db.sql("""CREATE TABLE t (n int);
              CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS
                  $$ BEGIN IF NEW.n > 5 THEN INSERT INTO notes VALUES (1); END IF; RETURN NEW; END $$;
              CREATE TRIGGER note BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION note()""")
    out = backlog(save(node, db, name), [7, 8, 1])
    assert "42P01" in out.wait_state("misconfigured")["reason"]
    db.sql("CREATE TABLE notes (n int)")
    out.wait_counts(delivered=3, dead_letter=0)


def test_bad_devices_stop_nobody(node, db, name):
    db.sql("CREATE TABLE t (n int CHECK (n > 0))")
    out = backlog(save(node, db, name, window=8, attempts_max=2), [0, 0])
    out.wait_counts(dead_letter=2)
    send(node, 0)
    out.wait_state("misconfigured")
    send(node, 0, 1)
    out.wait_counts(delivered=1, dead_letter=4)
    backlog(out, [0] * 5, [0] * 5, [2]).wait_counts(delivered=2, dead_letter=14)
    backlog(save(node, db, name, dead_letter="drop"), [0], [0]).wait_counts(dead_letter=16)
    assert db.rows("TABLE t") == [(1,), (2,)]


def test_times_are_in_utc_and_ambiguous_ones_are_refused(node, db, name):
    db.sql("CREATE TABLE t (plain timestamp, zoned timestamptz, day date)")
    out = save(node, db, name, columns=dict.fromkeys(["plain", "zoned", "day"], "${payload.0}"))
    send(node, *([time] for time in AMBIGUOUS + NOON), b"[1.7723664E9]")
    out.wait_counts(delivered=len(NOON) + 1, dead_letter=len(AMBIGUOUS))
    save(node, db, name, columns={"zoned": "${payload.0}", "plain": "2026-03-01 13:00+01", "day": "2026-03-02 01:00+02"})
    backlog(out, [["2026-03-01 13:00 Europe/Berlin"], ["2026-03-01 13:00 CET"], ["2026-03-01 04:00 PST"]])
    out.wait_counts(delivered=len(NOON) + 4)
    assert set(db.rows("TABLE t")) == {("2026-03-01T12:00:00", "2026-03-01T12:00:00+00:00", "2026-03-01")}


@pytest.mark.parametrize("key", [[], ["f"]])
def test_lists_become_arrays(node, db, name, key):
    db.sql("CREATE TABLE t (f float8[] UNIQUE, s text[], i int[], j jsonb[], e int[], at timestamp[], old int[])")
    same = {"f": [1, 2.5, None], "s": ['a","b', "\\", "NULL", "{\n", ""], "i": [[1.0], [2]], "j": ["a", [1], {}], "e": []}
    payload = same | {"at": NOON[:1], "old": "{1,2}"}
    out = save(node, db, name, key=key, columns={column: f"${{payload.{column}}}" for column in payload})
    send(node, payload | {"i": json.loads("[" * 99 + "]" * 99)}, payload)
    out.wait_counts(delivered=1, dead_letter=1)
    assert db.rows("TABLE t") == [(*same.values(), ["2026-03-01T12:00:00"], [1, 2])]


@pytest.mark.parametrize("key", [[], ["n"]])
def test_all_elements_of_a_list_are_stored_once_or_none(node, db, name, key):
    db.sql(f"CREATE TABLE t (gateway text, place int, n int {'UNIQUE' if key else ''} CONSTRAINT small CHECK (n < 9))")
    out = save(node, db, name, key=key, each="${payload.all}",
               columns={"gateway": "${payload.id}", "place": "${index}", "n": "${item.0}"})
    lists = [[[1], [2]], [], [[3], [9]], [[4], []], [[5]] * 1001, 7, [[6]]]
    backlog(out, [{"id": "g" * 20_000, "all": [[5]] * 1000}, *({"id": "g", "all": items} for items in lists)])
    out.wait_counts(delivered=2, skipped=1, dead_letter=5)
    assert db.rows("TABLE t ORDER BY n") == [("g", 0, 1), ("g", 1, 2), ("g", 0, 6)]
    db.sql("ALTER TABLE t DROP CONSTRAINT small")
    out.post("dead_letters/retry")
    out.wait_counts(delivered=3, dead_letter=9)
    assert out.post("dead_letters/retry", again=True)["retried"] == 9
    # The second dead letter of a message is skipped if it shares a batch with the first.
    assert out.wait(lambda status: sum(status["messages"].values()) == 13 + 9)["messages"]["delivered"] == 3
    assert db.rows("SELECT n FROM t ORDER BY n") == [(1,), (2,), (3,), (6,), (9,)]


def test_a_late_reading_does_not_replace_a_newer_one(node, db, name):
    db.sql("CREATE TABLE t (k text UNIQUE, at timestamptz, arrived timestamptz, n int)")
    out = save(node, db, name, key=["k"], newest_by="at",
               columns={"k": "${topic}", "at": "${payload.0}", "arrived": "${timestamp}", "n": "${payload.1}"})
    backlog(out, [[20, 1], [None, 2], [10, 3]]).wait_counts(delivered=3)
    for count, time, kept in [(4, 15, 1), (5, None, 1), (6, 21, 6)]:
        send(node, [time, count])
        out.wait_counts(delivered=count)
        assert db.rows("SELECT n FROM t") == [(kept,)]


def test_mistakes_in_these_settings_are_named(node, db, name):
    for change, text in [
        ({"each": "readings"}, "`each`"), ({"columns": {"n": "${item}"}}, "without `each`"), ({"newest_by": "n"}, "`key`"),
        ({"key": ["n"], "newest_by": "x"}, "`columns`"), ({"tls": {"skip_name_check": True}}, "needs `ca_file`"),
    ]:
        status, answer = node.api("PUT", name, document(db, **change))
        assert status == 400 and text in answer["detail"]
