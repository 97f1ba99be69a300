//! A jump of the clock is not the passing of time.

use aws_lc_rs::hmac;
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use holdfast_chaos::sim::Testbed;
use holdfast_node_base::clock::{format_rfc_3339, parse_rfc_3339};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::helpers::answers::{becomes, column, events, list, settled, text};
use crate::helpers::cluster::{Node, ready_nodes, seconds};
use crate::helpers::packets::{Properties, message};
use crate::helpers::recording::Log;
use crate::helpers::sessions::{MESSAGE_EXPIRY, SESSION_EXPIRY, subscriber};

const HOUR: i64 = 3_600_000;
const DAY: i64 = 24 * HOUR;
const YEAR: i64 = 365 * DAY;
/// The right date at the start.
const BEGAN: i64 = Testbed::EPOCH_MS as i64;
/// The lead of a clock that is not set.
const IN_1970: i64 = 60_000 - BEGAN;
const KEY: &str = "kelpkelpkelpkelpkelpkelpkelpkelp";
const BANNED: u8 = 0x8A;

/// Nodes that admit anonymous clients, and those with a token. All times are in ms.
struct Site {
    nodes: Vec<Node>,
    _secrets: TempDir,
}

impl Site {
    /// The clocks of all nodes are `ahead` from their first start on.
    fn new<const COUNT: usize>(ahead: i64) -> Self {
        let secrets = TempDir::new().expect("a directory");
        std::fs::write(secrets.path().join("jwt"), KEY).expect("it is writable");
        let settings = "partitions = 2\nsession_groups = 1\nallow_anonymous = true";
        let settings = format!("{settings}\naccess.secrets_dir = {:?}", secrets.path());
        let nodes = ready_nodes::<COUNT>(Testbed::start_with_clocks(&[settings.as_str(); COUNT], ahead));
        let rules = json!([{ "allow": "both", "topic": "#" }]);
        nodes[0].put("access/roles/anonymous", json!({ "rules": rules, "replay": true }));
        nodes[0].put("access/roles/all", json!({ "rules": rules }));
        nodes[0].put("access/providers/one", json!({ "roles": ["all"], "jwt": { "secret_file": "jwt" } }));
        Self { nodes: nodes.into(), _secrets: secrets }
    }

    fn last(&self) -> &Node {
        self.nodes.last().expect("a node")
    }

    /// The right date.
    fn now(&self) -> i64 {
        BEGAN + self.last().now().as_millis() as i64
    }

    fn set_clocks(&self, ahead: i64) {
        self.nodes.iter().for_each(|node| node.testbed().set_clock(node.at, ahead));
    }

    /// Sets all clocks, and lets the nodes notice it.
    fn jump(&self, ahead: i64) {
        self.set_clocks(ahead);
        self.last().sleep(seconds(10));
    }

    /// Kills the nodes that run, and starts all with clocks that are so far ahead.
    fn restart(&self, running: usize, ahead: i64) {
        self.nodes[..running].iter().for_each(Node::kill);
        self.set_clocks(ahead);
        self.nodes.iter().for_each(|node| node.testbed().restart(node.at));
        self.nodes.iter().for_each(Node::wait_until_ready);
    }

    /// Leaves an absent session and its message, which both expire in an hour.
    fn leave_session(&self) {
        let diver = self.nodes[0].client("diver").resuming().number(SESSION_EXPIRY, 3_600);
        subscriber(diver, "kelp").disconnect();
        let expiry = Properties::default().with_number(MESSAGE_EXPIRY, 3_600);
        self.nodes[0].publish_all([message("kelp", "kept").with(expiry)]);
    }

    #[track_caller]
    fn assert_session_is_kept(&self) {
        assert_eq!(self.last().client("diver").durable().connect().payloads(1), ["kept"]);
    }

    #[track_caller]
    fn assert_is_now(&self, date: &Value, ahead: i64) {
        assert!((millis(date) - ahead - self.now()).abs() < 300_000, "{date}");
    }

    /// Checks that tokens, blocks, dates and searches follow a clock that is so far ahead.
    fn assert_date(&self, node: &Node, ahead: i64) {
        let now = self.now() + ahead;
        let name = format!("t{}", self.now());
        assert_eq!([admits(node, now + HOUR), admits(node, now - HOUR)], [true, false]);
        let block = block(node, &name, now + HOUR);
        assert_eq!(node.client(&name).try_connect().err(), Some(Some(BANNED)));
        self.assert_is_now(&block["until"], ahead + HOUR);
        self.assert_is_now(&block["changed"], ahead);

        let mut writer = node.client("writer").connect();
        writer.publish(&name, "");
        let found = dates(node, &format!("{name}&from=-10m"));
        self.assert_is_now(&found[0], ahead);
        let [before, after] = [-1_000, 1_000].map(|distance| date(millis(&found[0]) + distance));
        assert_eq!(dates(node, &format!("{name}&from={before}&until={after}")), found);
        assert_eq!(dates(node, &format!("{name}&from={after}")), json!([]));
        writer.try_subscribe(&name, 1, &Properties::default().with_user("holdfast-from", &before));
        assert_eq!(writer.message().topic, name);
        self.assert_is_now(&node.get("clients/writer")["since"], ahead);
    }
}

fn millis(date: &Value) -> i64 {
    parse_rfc_3339(text(date)).expect("a date") as i64
}

fn date(millis: i64) -> String {
    format_rfc_3339(millis as u64)
}

fn dates(node: &Node, query: &str) -> Value {
    column(&node.get(&format!("messages?filter={query}")), "time")
}

/// Blocks a client id, and returns the stored block.
fn block(node: &Node, client_id: &str, until: i64) -> Value {
    let path = format!("access/blocks/client_id/{client_id}");
    node.put(&path, json!({ "until": date(until) }));
    node.get(&path)
}

/// Whether a node admits a client with a token that expires at this date.
fn admits(node: &Node, expires: i64) -> bool {
    let parts = [json!({ "alg": "HS256" }), json!({ "sub": "ann", "exp": expires / 1_000 })];
    let signed = parts.map(|part| BASE64_URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
    let signature = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, KEY.as_bytes()), signed.as_bytes());
    let token = format!("{signed}.{}", BASE64_URL_SAFE_NO_PAD.encode(signature));
    node.client("device").login("ann", &token).try_connect().is_ok()
}

/// One node, and then three.
fn sites(ahead: i64) -> impl Iterator<Item = Site> {
    [Site::new::<1>, Site::new::<3>].into_iter().map(move |new| new(ahead))
}

#[test]
fn a_jump_ahead_and_back_expires_nothing_and_leaves_no_wrong_date() {
    for site in sites(0) {
        let last = site.last();
        site.leave_session();
        block(&site.nodes[0], "thief", site.now() + HOUR);
        site.jump(2 * DAY);
        site.assert_date(last, 2 * DAY);
        let mut thief = last.client("thief").connect();
        thief.publish("meanwhile", "");

        site.jump(0);
        assert_eq!(thief.wait_until_closed(), Some(0x98));
        assert_eq!(site.nodes[0].client("thief").try_connect().err(), Some(Some(BANNED)));
        for node in &site.nodes {
            site.assert_date(node, 0);
        }
        for topic in ["kelp", "meanwhile"] {
            site.assert_is_now(&dates(last, topic)[0], 0);
        }
        let directions = || -> Value {
            list(&events(last, "clock_jumped"))
                .iter()
                .map(|jump| text(&jump["detail"]).rsplit(' ').next())
                .collect()
        };
        becomes(last, directions, json!(["back.", "ahead."]));
        site.assert_session_is_kept();
    }
}

#[test]
fn a_jump_outlasts_a_restart_and_only_downtime_counts() {
    for site in sites(0) {
        site.leave_session();
        // One node of three misses the jump.
        let running = site.nodes.len().min(2);
        site.nodes[running..].iter().for_each(Node::stop);
        site.jump(YEAR);
        site.restart(running, YEAR);
        site.assert_date(site.last(), YEAR);
        // Earlier dates stay.
        site.assert_is_now(&dates(site.last(), "kelp&from=first")[0], 0);
        assert_eq!(site.last().get("clients/diver")["state"], "disconnected");
        site.restart(site.nodes.len(), YEAR + 2 * HOUR);
        becomes(site.last(), || site.last().call("GET", "clients/diver", Value::Null).0, 404);
    }
}

#[test]
fn nodes_that_boot_in_1970_keep_their_sessions_and_the_last_known_date() {
    let log = Log::begin();
    for site in sites(IN_1970) {
        assert!(log.text().contains("is not set"));
        assert_eq!([admits(site.last(), site.now() + HOUR), admits(site.last(), 30 * YEAR)], [true, false]);
        site.leave_session();
        site.jump(0);
        site.assert_date(site.last(), 0);
        site.assert_is_now(&dates(site.last(), "kelp")[0], 0);
        site.restart(site.nodes.len(), IN_1970);
        site.assert_date(site.last(), 0);
        site.assert_session_is_kept();
    }
}

#[test]
fn a_clock_that_is_first_set_while_the_node_is_stopped_expires_nothing() {
    let log = Log::begin();
    let site = Site::new::<1>(IN_1970);
    site.leave_session();
    site.restart(1, 0);
    site.last().until(|| log.text(), |log| log.contains("the clock jumped"));
    site.assert_date(site.last(), 0);
    site.assert_session_is_kept();
}

/// The group time at which a new message is stored.
fn stamp(node: &Node, topic: &str) -> u128 {
    node.publish_all([message(topic, "")]);
    let stored = node.get(&format!("messages?filter={topic}"));
    text(&stored["items"][0]["position"])
        .split('.')
        .next()
        .and_then(|time| time.parse().ok())
        .expect("a position")
}

#[test]
fn a_node_that_missed_the_restart_of_the_others_takes_their_shorter_downtime() {
    let log = Log::begin();
    let [first, second, absent] = settled("");
    absent.testbed().set_frozen(absent.at, true);
    first.kill();
    second.kill();
    // The downtime that the slow clock hides.
    first.sleep(seconds(30));
    first.testbed().set_clock(first.at, -DAY);
    first.testbed().restart(first.at);
    second.start();
    first.wait_until_ready();
    let began = first.now();
    let before = stamp(&first, "before");

    absent.testbed().set_frozen(absent.at, false);
    absent.until(|| log.text(), |log| log.contains("stops serving"));
    absent.wait_until_ready();
    assert!(stamp(&absent, "after") - before < (absent.now() - began).as_millis() + 2_000);
    assert!(log.text().contains("this node takes their time"));
    assert_eq!(log.text().matches("stops serving").count(), 1, "the others go on");
}

#[test]
fn one_start_with_a_clock_that_is_years_ahead_deletes_nothing() {
    for site in [Site::new::<1>(0), Site::new::<3>(0)] {
        site.leave_session();
        site.nodes.iter().for_each(Node::kill);
        site.set_clocks(10 * YEAR);
        site.nodes.iter().for_each(|node| node.testbed().restart(node.at));
        site.last().sleep(seconds(20));
        let (status, reasons) = site.last().call("GET", "/readyz", Value::Null);
        assert!(status == 503 && reasons.to_string().contains("stopped for 3650 days"), "{reasons}");
        site.set_clocks(0);
        site.nodes.iter().for_each(Node::wait_until_ready);
        site.assert_session_is_kept();
    }
}
