"""Seeded ACL files and dynamic security: the decisions of a real mosquitto against those after the import."""

import glob
import json
import random
import subprocess

import pytest
from access_api import enter
from import_site import Site, login, retained, rights, succeeds
from integration_api import running
from tools import need

pytestmark = [pytest.mark.usefixtures("holdfast_only"), pytest.mark.timeout(240)]
USERS = [f"u{number}" for number in range(12)]
TOPICS = [f"t/{first}{second}" for first in ("a", "c", "u0", "%c") for second in ("", "/a", "/c")] + ["$x/a"]
FILTERS = ["#", "t/#", "t/+", "t/a", "t/a/#", "t/+/a", "t/c/+", "t/+/#", "t/a/c", "$x/#"]


def decisions(place, filters=()):
    """What each user may publish to and subscribe to, and the messages that it gets."""
    keeper = enter(place, "keeper", login("keeper"))
    for topic in [*TOPICS, "end"]:
        keeper.publish(topic, b"x", retain=True)
    found = {}
    for user in [None, *USERS]:
        found[user] = rights(place, user, TOPICS, filters), sorted(retained(enter(place, "c", login(user)), "t/#"))
    assert len({str(one) for one in found.values()}) > 3, "the rules tell users apart"
    return found


@pytest.mark.parametrize("seed", range(3))
def test_an_acl_file_gives_the_same_rights_as_a_file_and_as_stored_rules(tmp_path, seed):
    site, chance = Site(tmp_path), random.Random(seed)

    def rules(kind):
        filters = chance.sample([*FILTERS[2:], "t/%c/#", "t/%u/#", "t/+/%c"], 4)
        return "".join(f"{kind} {chance.choice(['read', 'write', 'readwrite', 'deny'])} {one};" for one in filters)

    sections = "".join(f"user {user};{rules('topic')}" for user in USERS[:-1])
    acl = site.write("acl", f"{rules('topic')}{rules('pattern')}{sections}pattern read end; user keeper; topic #; topic $x/#")
    users = site.users("users", "keeper", *USERS)
    site.configure("listener <a>; allow_anonymous true; password_file ~/users; acl_file ~/acl; set_tcp_nodelay true")
    expected = site.compare(lambda: decisions(site.at("a")))
    acl.write_bytes(b"\xef\xbb\xbf" + acl.read_bytes().replace(b"\n", b"\r\n") + b"# K\xfcche\r\n")
    with running(tmp_path, "allow_anonymous = true") as node:
        succeeds("access", "import", "--mosquitto-passwords", users, "--mosquitto-acl", acl, "--http", node.http)
        assert decisions(node) == expected


def dynamic_security(site):
    """The file with mosquitto's default role, and its content."""
    path, plugins = site.folder / "dynamic-security.json", glob.glob("/usr/lib/*/mosquitto_dynamic_security.so")
    need("the dynamic security plugin of mosquitto", plugins)
    plugin = plugins[0]
    subprocess.run(["mosquitto_ctrl", "dynsec", "init", path, "admin", "kelp"], check=True, capture_output=True)
    site.configure(f"listener <a>; allow_anonymous true; set_tcp_nodelay true; plugin {plugin}; plugin_opt_config_file {path}")
    return path, json.loads(path.read_text())


def role(name, kinds, topics):
    return {"rolename": name, "acls": [{"acltype": kind, "topic": one, "allow": True} for kind in kinds for one in topics]}


@pytest.mark.parametrize("seed", range(4))
def test_dynamic_security_keeps_the_priorities_of_rules_roles_and_groups(tmp_path, seed):
    site, chance = Site(tmp_path), random.Random(seed)
    path, document = dynamic_security(site)
    kinds, roles = ["publishClientSend", "publishClientReceive", "subscribeLiteral", "subscribePattern"], list("fedcba")
    admin, end = document["clients"][0], [{"rolename": "end", "priority": 9}]

    def links(field, names, count):
        return [{field: name, "priority": chance.randrange(-1, 2)} for name in chance.sample(names, count)]

    for name in roles:
        acls = [one | {"acltype": kind, "allow": chance.random() < 0.6} for kind in kinds for one in links("topic", FILTERS, 2)]
        document["roles"].append({"rolename": name, "acls": acls})
    document["roles"] += [role("end", kinds[1:], ["end"]), role("keeper", kinds[:1], ["#", "$x/#"])]
    for user in USERS:
        document["clients"].append(admin | {"username": user, "roles": end + links("rolename", roles, chance.randrange(3))})
    document["clients"].append(admin | {"username": "keeper", "roles": [{"rolename": "keeper"}]})
    document["groups"] = [
        {"groupname": name, "roles": end + links("rolename", roles, 2), "clients": links("username", USERS, 6)} for name in "zyx"]
    document["anonymousGroup"] = "y"
    document["defaultACLAccess"] |= {name: chance.random() < 0.5 for name in [*kinds[:2], "subscribe"]}
    path.write_text(json.dumps(document))
    site.compare(lambda: decisions(site.at("a"), FILTERS))


def test_dynamic_security_keeps_its_default_role_client_ids_shares_and_a_role_for_each_of_many_clients(tmp_path):
    site = Site(tmp_path)
    path, document = dynamic_security(site)
    admin = document["clients"][0]
    for name in map(str, range(4_200)):
        document["roles"].append(role(name, ["publishClientSend", "subscribePattern"], [f"t/{name}", "$share/g/t/a"]))
        document["clients"].append(admin | {"username": name, "roles": [{"rolename": name}]})
    document["clients"] += [admin | {"username": "off", "disabled": True}, admin | {"username": "bound", "clientid": "other"}]
    path.write_text(json.dumps(document))
    filters = ["#", "t/7", "$share/g/t/7", "$share/g/t/a", "$share/h/t/a"]
    found = site.compare(lambda: [rights(site.at("a"), user, ["t/7", "t/8"], filters) for user in ("admin", "7", "off", "bound")])
    assert found == [filters, ["t/7", "t/7", "$share/g/t/a"], 0x87, 0x87]
