//! `replaceable_sessions` of a role: a device returns as its own user, and ends the session that it had for provisioning.

use serde_json::{Value, json};

use super::site::Session::{New, Refused, Resumed};
use super::site::{Files, KEY, Session, import, signed_with, visit, warnings};
use crate::helpers::client::{Client, Connect};
use crate::helpers::cluster::{Node, nodes};
use crate::helpers::packets::{Message, PUBREC, Properties, message};
use crate::helpers::sessions::{SESSION_EXPIRY, wait_until_away};
use crate::helpers::users::{Login, QUOTA_EXCEEDED, allow, login, merged};

const WILL_DELAY_INTERVAL: u8 = 0x18;

/// Three nodes, and users with the roles `provisioning`, `device`, `guest` and `admin`.
struct Site {
    nodes: [Node; 3],
    factory: Login,
    pump: Login,
    guest: Login,
    admin: Login,
}

/// A role whose sessions a device may replace.
fn replaceable() -> Value {
    merged(allow(&["#"]), json!({ "replaceable_sessions": ["device"] }))
}

fn token(user: &str, roles: Value) -> Login {
    signed_with(KEY, json!({ "sub": user, "roles": roles }))
}

fn will_in_an_hour(topic: &str) -> Message {
    message(topic, "gone").with(Properties::default().with_number(WILL_DELAY_INTERVAL, 3_600))
}

impl Site {
    fn start() -> Self {
        let files = Files::new();
        let open = files.write("jwt", KEY).listeners(&[("open", "allow_anonymous = true, providers = []")]);
        let nodes: [Node; 3] = nodes(&files.settings(&format!("access.secrets_dir = \"~\"\n{open}")));
        let node = &nodes[0];
        let pump = node.user_with_role("device", allow(&["open/#"]));
        let guest = node.user_with_role("guest", allow(&["open/#"]));
        let admin = node.user_with_role("admin", json!({}));
        let factory = node.user_with_role("provisioning", replaceable());
        let jwt = json!({ "secret_file": "jwt", "roles_claim": true });
        node.put("access/providers/tokens", json!({ "roles": ["provisioning"], "jwt": jwt }));
        Self { nodes, factory, pump, guest, admin }
    }

    /// Lets these users connect with one client id, and leave again.
    #[track_caller]
    fn visits<const COUNT: usize>(&self, client_id: &str, logins: [&Login; COUNT]) -> [Session; COUNT] {
        logins.map(|login| self.visit(client_id, self.nodes[1].client(client_id).user(login)))
    }

    #[track_caller]
    fn anonymous_visit(&self, client_id: &str) -> Session {
        self.visit(client_id, self.nodes[1].client(client_id).listener("open"))
    }

    #[track_caller]
    fn visit(&self, client_id: &str, client: Connect) -> Session {
        let session = visit(client);
        if session != Refused {
            wait_until_away(&self.nodes[0], client_id);
        }
        session
    }

    /// Imports a user without a password, and waits until the second node knows it.
    fn import_user(&self, user: &str, fields: Value) -> Login {
        let line = merged(json!({ "user": user, "no_password": true }), fields);
        assert_eq!(self.nodes[0].send(&import([line])).json()["written"], 1);
        let login = login(user, "");
        self.nodes[1].until(|| self.nodes[1].client("").user(&login).connack_code(), |code| *code == 0);
        login
    }

    /// A client that may do everything, with these subscriptions.
    fn witness(&self, filters: &[&str]) -> Client {
        let mut client = self.nodes[2].client("").user(&self.admin).connect();
        for filter in filters {
            client.subscribe(filter, 1);
        }
        client
    }

    /// The whole change from the factory to the pump, in the client id and the topics that have `name`.
    fn provision(&self, name: &str, version: u8, is_clean: bool) {
        let [first, second, third] = &self.nodes;
        let [keys, jobs, report, last] =
            ["keys", "jobs", "report", "last"].map(|rest| format!("open/{name}/{rest}"));
        let share = format!("$share/{name}/{jobs}");
        let returning = |node: &Node, login| {
            let client = node.client(name).version(version).user(login).number(SESSION_EXPIRY, 3_600);
            if is_clean { client } else { client.resuming() }.try_connect()
        };
        // Only the first user may publish to the topic of its will.
        let will = will_in_an_hour(&format!("factory/{name}"));
        let mut witness = self.witness(&[&report, &will.topic]);
        let mut old = first.client(name).version(version).user(&self.factory).durable().will(will).connect();
        let reading = Message { packet_id: 7, ..message(&report, "same").qos(2) }.encode(version);
        old.subscribe(&keys, 1).subscribe(&share, 1).send(&reading).expect(PUBREC);
        assert_eq!(witness.payloads(1), ["same"]);
        assert_eq!(Session::of(&returning(second, &self.pump)), Refused);
        old.expect_nothing();
        drop(old);
        wait_until_away(&self.nodes[0], name);
        let mut publisher = first.client("").user(&self.admin).connect();
        publisher.publish(&keys, "secret");
        let mut mate = self.witness(&[&share]);
        assert_eq!(Session::of(&returning(second, &self.guest)), Refused);
        if version == 5 {
            witness.expect_nothing();
        }

        let mut new = returning(second, &self.pump).expect("the pump is admitted");
        assert!(!new.session_present);
        assert_eq!(witness.payloads(1), ["gone"]);
        // With the old state of QoS 2, this would be a repeat.
        new.send(&reading).expect(PUBREC);
        assert_eq!(witness.payloads(1), ["same"]);
        first.until(|| members_of(first, name), |members| !members.contains(&json!(name)));
        new.subscribe(&last, 1);
        publisher.publish(&keys, "").publish(&jobs, "1").publish(&jobs, "2").publish(&last, "last");
        assert_eq!(mate.payloads(2), ["1", "2"]);
        assert_eq!(new.payloads(1), ["last"]);
        assert_eq!(Session::of(&returning(third, &self.factory)), Refused);
        witness.expect_nothing();
    }
}

/// The client ids of the members of a share.
fn members_of(node: &Node, share: &str) -> Vec<Value> {
    let rows = node.all_items("shared_subscriptions");
    let own = rows.iter().filter(|row| row["share"] == share);
    own.flat_map(|row| row["members"].as_array().expect("a list"))
        .map(|member| member["client_id"].clone())
        .collect()
}

#[test]
fn a_device_ends_its_provisioning_session_and_gets_nothing_of_it() {
    let site = Site::start();
    for (version, is_clean) in [(4, false), (4, true), (5, false), (5, true)] {
        site.provision(&format!("pump-{version}-{is_clean}"), version, is_clean);
    }
}

#[test]
fn the_device_need_not_wait_after_its_disconnect() {
    let site = Site::start();
    let client = |login| site.nodes[0].client("a").user(login).durable();
    let mut old = client(&site.factory).connect();
    old.send(&[0xE0, 0]);
    assert_eq!(Session::of(&client(&site.pump).try_connect()), New);
}

#[test]
fn the_refusal_names_the_setting_which_then_applies_to_the_existing_session() {
    let site = Site::start();
    let first = site.nodes[0].user_with_role("first", json!({}));
    assert_eq!(site.visits("a", [&first, &site.pump]), [New, Refused]);
    site.nodes[1].refusal_with("(replaceable_sessions)");
    site.nodes[0].put("access/roles/first", replaceable());
    // The permission has one direction.
    assert_eq!(site.visits("a", [&first, &site.pump, &site.pump, &first]), [Resumed, New, Resumed, Refused]);
}

#[test]
fn users_of_a_provider_have_the_roles_of_their_last_connect() {
    let site = Site::start();
    let device = token("serial-7", json!(["device"]));
    assert_eq!(
        site.visits("a", [&token("line-1", json!(["guest"])), &device, &site.pump]),
        [New, Refused, Refused]
    );
    // Without the claim it has the role of the provider.
    let [owner, other] = ["line-1", "other"].map(|user| token(user, Value::Null));
    assert_eq!(site.visits("a", [&owner, &other, &device]), [Resumed, Refused, New]);
    assert_eq!(site.visits("b", [&site.factory, &device]), [New, New]);
}

#[test]
fn a_role_that_names_itself_lets_its_users_resume_their_own_sessions() {
    let site = Site::start();
    site.nodes[0].put("access/roles/crew", json!({ "replaceable_sessions": ["crew"] }));
    let [ann, bob] = ["ann", "bob"].map(|user| token(user, json!(["crew"])));
    assert_eq!(site.visits("a", [&ann, &ann, &bob, &bob]), [New, Resumed, New, Resumed]);
}

#[test]
fn a_removed_role_replaces_nothing_and_is_not_replaced_until_its_name_returns() {
    let site = Site::start();
    let node = &site.nodes[0];
    let first = node.user_with_role("first", json!({ "replaceable_sessions": ["second"] }));
    let second = node.user_with_role("second", json!({}));
    assert_eq!(["a", "b"].map(|client_id| site.visits(client_id, [&first])), [[New]; 2]);
    let warning = "replaceable_sessions of role first names the role second";
    assert!(warnings(node, "roles/second", Value::Null).concat().contains(warning));
    node.delete("access/roles/second");
    assert_eq!(site.visits("a", [&second]), [Refused]);
    node.put("access/roles/second", allow(&["open/#"]));
    assert_eq!(site.visits("a", [&second]), [New]);
    node.delete("access/roles/first");
    assert_eq!(site.visits("b", [&second]), [Refused]);
}

#[test]
fn only_a_client_that_has_shown_a_secret_replaces_a_session() {
    let site = Site::start();
    site.nodes[0].put("access/roles/anonymous", replaceable());
    let role = json!({ "replaceable_sessions": ["anonymous", "device", "missing"] });
    let first = site.nodes[0].user_with_role("first", role);
    let nameplate = site.import_user("nameplate", json!({ "roles": ["device"] }));
    assert_eq!(
        site.visits("a", [&first, &nameplate, &token("ann", json!(["missing"]))]),
        [New, Refused, Refused]
    );
    assert_eq!(site.anonymous_visit("a"), Refused);
    // The session of an anonymous client can be replaced.
    assert_eq!(site.anonymous_visit("b"), New);
    assert_eq!(site.visits("b", [&site.guest, &site.pump]), [Refused, New]);
}

#[test]
fn the_session_moves_between_mount_points_and_quotas() {
    let site = Site::start();
    let node = &site.nodes[0];
    let one = json!({ "sessions": 1 });
    let tenant = node.user_with_role("tenant", json!({ "mount_point": "b/${user}/", "quotas": one }));
    let first = node.user_with_role(
        "first",
        json!({ "mount_point": "a/", "quotas": one, "replaceable_sessions": ["tenant"] }),
    );
    let mut witness = site.witness(&["a/will"]);
    drop(node.client("a").user(&first).durable().will(will_in_an_hour("will")).connect());
    wait_until_away(&site.nodes[0], "a");
    assert_eq!(site.visits("a", [&tenant]), [New]);
    assert_eq!(witness.payloads(1), ["gone"]);
    // The first user has room again. The tenant has none, so it ends no second session.
    assert_eq!(site.visits("b", [&first]), [New]);
    assert_eq!(site.nodes[1].client("b").user(&tenant).connack_code(), QUOTA_EXCEEDED);
    assert_eq!(site.visits("b", [&first]), [Resumed]);
}

#[test]
fn the_own_rules_of_a_user_may_have_the_setting() {
    let site = Site::start();
    let own = site.import_user("own", json!({ "rules": replaceable() }));
    assert_eq!(site.visits("a", [&own, &site.guest, &site.pump]), [New, Refused, New]);
}
