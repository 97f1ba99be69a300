"""The authentication provider `postgres` against a real server."""

import json

import pytest
from access_api import attempt, enter, put, refusal, store
from broker import call, until
from database_servers import PASSWORD, Postgres
from integration_api import TIME_LIMIT
from target_node import TargetNode, examples

pytestmark = [TIME_LIMIT, pytest.mark.usefixtures("holdfast_only")]
REFUSED, UNAVAILABLE = 0x87, 0x88


def test_only_one_row_with_the_hash_of_the_password_admits_a_client(tmp_path):
    with TargetNode(tmp_path, {"db": PASSWORD}) as node, Postgres(node.secrets) as db:
        db.sql("CREATE EXTENSION pgcrypto", "postgres")
        db.sql("""CREATE TABLE devices AS SELECT name, crypt('kelp', gen_salt('bf', 4)) AS password_hash, ARRAY['device'] AS roles
                      FROM unnest(ARRAY['ann', 'twin', 'twin']) AS name;
                  INSERT INTO devices VALUES ('plain', 'kelp'), ('none', NULL); CREATE SEQUENCE calls""")
        [settings] = [json.loads(text)["postgres"] for text in examples("providers.md", "json") if "postgres" in text]
        settings |= {"url": db.url, "ca": (node.secrets / "ca.pem").read_text()}
        put(node, "roles/device", {"rules": [{"allow": "both", "topic": "plant/${user}/#"}]})
        put(node, "providers/db", {"postgres": settings})
        ann = enter(node, "a", ("ann", "kelp"))
        assert store(ann, "plant/ann/c") < 0x80 and store(ann, "plant/bob/c") == REFUSED
        for login in [None, ("ann", "wrong"), *((user, "kelp") for user in ("bob", "twin", "plain", "none", "' OR name = 'ann"))]:
            assert attempt(node, "b", login)[1] == REFUSED, login
        refusal(node, "more than one row")
        db.sql("UPDATE devices SET password_hash = crypt('new', gen_salt('bf', 4)) WHERE name = 'ann'")
        assert attempt(node, "a", ("ann", "kelp"))[1] == REFUSED
        db.kill()
        assert attempt(node, "a", ("ann", "new"))[1] == UNAVAILABLE
        db.start()
        until(lambda: attempt(node, "a", ("ann", "new"))[1] == 0)

        put(node, "providers/db", {"postgres": settings | {"query": settings["query"] + " AND nextval('calls') > 0"}})
        assert attempt(node, "a", ("ann", "new"))[1] == UNAVAILABLE
        refusal(node, "read-only")
        put(node, "roles/device", {"rules": [{"allow": "both", "topic": "open"}]})
        put(node, "providers/db", {"postgres": settings | {"query": "SELECT * FROM devices WHERE name = '${client_id}';"}})
        assert store(enter(node, "ann", ("admin", "new")), "open") < 0x80
        assert "admin" not in str(call(node, "GET", "clients/ann")[1])
        for query in ("SELECT * FROM devices", "SELECT ${password}, ${user}", "SELECT ${client_id} -- ${user}"):
            assert call(node, "PUT", "access/providers/db", {"postgres": settings | {"query": query}})[0] == 400
