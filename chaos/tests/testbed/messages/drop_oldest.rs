//! With `retention.when_full = "drop_oldest"`, the offline sessions that hold most make room, and publishers go on.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use holdfast_chaos::sim::{TargetAnswer, TargetRequest};
use serde_json::{Value, json};

use super::helpers::nodes::{Nodes, number, reshape, wait_for_finding};
use super::helpers::observers::dropped;
use super::helpers::receivers::take;
use crate::helpers::answers::{assert_says, finding, list, text};
use crate::helpers::client::Client;
use crate::helpers::cluster::{Node, nodes_with, seconds};
use crate::helpers::packets::message;
use crate::helpers::recording::Series;
use crate::helpers::sessions::RECEIVE_MAXIMUM;
use crate::helpers::users::QUOTA_EXCEEDED;

const MIB: usize = 1 << 20;
const GROUPS: &str = "partitions = 2\nsession_groups = 2\n";
const LIMIT: &str = "storage.bytes_max = \"20MiB\"\n";
const DROP: &str = "retention.when_full = \"drop_oldest\"\n";
const PAYLOAD_BYTES: usize = 10_000;
/// A consumer that is absent for so long counts as forgotten, and may lose messages.
const ABSENCE: Duration = seconds(120);

/// Nodes with a small store, and a sensor that publishes numbered messages at the first one.
struct Site {
    node: Node,
    series: Series,
    sensor: Client,
    /// The numbers of the stored messages, by the first level of their topics.
    accepted: BTreeMap<String, Vec<usize>>,
    topics_per_root: usize,
    count: usize,
    has_refused: bool,
}

impl Site {
    fn new() -> Self {
        Self::with([&format!("{GROUPS}{LIMIT}{DROP}")])
    }

    fn with<const COUNT: usize>(settings: [&str; COUNT]) -> Self {
        let series = Series::begin();
        let node = Nodes::of(nodes_with(settings))[0].clone();
        // Only a small disk counts its bytes. This one is still far above `storage.bytes_max`.
        (0..COUNT).for_each(|at| node.testbed().set_disk_size(at, 8 << 30));
        let sensor = node.client("").connect();
        Self {
            node,
            series,
            sensor,
            accepted: BTreeMap::new(),
            topics_per_root: 50,
            count: 0,
            has_refused: false,
        }
    }

    fn leave(&self, client_id: &str, filter: &str) {
        self.node.client(client_id).durable().connect().subscribe(filter, 1).disconnect();
    }

    fn resume(&self, client_id: &str) -> Client {
        self.node.client(client_id).durable().manual().connect()
    }

    /// Resumes a session with room for one message, which it does not acknowledge.
    fn stuck(&self, client_id: &str) -> Client {
        self.node.client(client_id).durable().manual().number(RECEIVE_MAXIMUM, 1).connect()
    }

    fn publish(&mut self, topic: &str) {
        let mut payload = vec![0; PAYLOAD_BYTES];
        payload[..8].copy_from_slice(&self.count.to_be_bytes());
        match self.sensor.try_publish(message(topic, payload)) {
            QUOTA_EXCEEDED => self.has_refused = true,
            reason => {
                assert!(reason < 0x80, "{reason:#x}");
                let root = topic.split_once('/').map_or(topic, |(root, _)| root);
                self.accepted.entry(root.to_owned()).or_default().push(self.count);
            }
        }
        self.count += 1;
    }

    /// Publishes to the topics below each root in turn.
    fn publish_many(&mut self, roots: &[&str], count: usize) {
        for turn in 0..count {
            self.publish(&format!(
                "{}/{}",
                roots[turn % roots.len()],
                turn / roots.len() % self.topics_per_root
            ));
        }
    }

    /// The same until the first refusal.
    fn fill(&mut self, roots: &[&str]) {
        while !self.has_refused {
            assert!(self.count * PAYLOAD_BYTES < 60 * MIB, "nothing is refused");
            self.publish_many(roots, 10 * roots.len().max(5));
        }
    }

    /// Lets the time pass until the absent consumers count as forgotten.
    fn forget(&self) {
        self.node.sleep(ABSENCE);
    }

    /// A worker may still have the removed messages in memory, and would deliver them.
    fn restart(&self) {
        self.node.kill();
        self.node.start();
    }

    fn lost(&self) -> usize {
        dropped(&self.node, &self.series, "retention_gap")
    }

    /// Waits until messages are stored again, and the store is below 80 % of its limit.
    fn wait_for_room(&mut self) {
        let has_room = || self.sensor.try_publish(message("probe", "x")) != QUOTA_EXCEEDED;
        self.node.until(has_room, |has_room| *has_room);
        self.node.get_until("cluster", |view| number(&list(&view["nodes"])[0]["stored_bytes"]) < 16 * MIB);
    }

    /// What a session still gets of the messages below a root.
    #[track_caller]
    fn kept(&self, client: &mut Client, root: &str) -> Vec<usize> {
        let mut numbers = Vec::new();
        while numbers.last() != self.accepted[root].last() {
            let message = take(client);
            numbers.extend(message.topic.starts_with(root).then(|| number_in(&message.payload)));
        }
        numbers
    }

    #[track_caller]
    fn assert_gets_all(&self, client: &mut Client, root: &str) {
        assert!(self.kept(client, root) == self.accepted[root], "messages of {root} are missing");
    }

    /// Checks that a session has lost its oldest messages and kept the newest. Returns how many it has lost.
    #[track_caller]
    fn assert_lost_oldest(&self, client_id: &str, root: &str) -> usize {
        let sent = &self.accepted[root];
        let kept = self.kept(&mut self.resume(client_id), root);
        assert!(kept.is_sorted() && kept[0] > sent[50], "{client_id} begins with {}", kept[0]);
        assert!(kept.ends_with(&sent[sent.len() - 150..]), "{client_id} lacks new messages");
        sent.len() - kept.len()
    }

    /// A session that returns between a drop and its cut can still read some of the counted messages.
    #[track_caller]
    fn assert_counted(&self, missing: usize) {
        let lost = self.lost();
        assert!(
            (missing..missing + 2 * MIB / PAYLOAD_BYTES).contains(&lost),
            "{lost} counted, {missing} missing"
        );
    }
}

fn number_in(payload: &[u8]) -> usize {
    usize::from_be_bytes(*payload.first_chunk().expect("a number"))
}

fn numbers_in(requests: &[TargetRequest]) -> BTreeSet<usize> {
    requests.iter().map(|request| number_in(&request.body)).collect()
}

#[test]
fn a_full_node_names_the_setting_and_with_it_only_the_largest_offline_backlogs_lose_their_oldest_messages() {
    let mut site = Site::with([&format!("{GROUPS}{LIMIT}")]);
    site.leave("forgotten", "plant/#");
    site.leave("worker", "$share/gone/jobs/#");
    site.leave("sleeper", "command/7");
    site.leave("slow", "audit/#");
    site.leave("member", "$share/busy/orders/#");
    // A shared subscription keeps the order only within a partition.
    site.topics_per_root = 1;
    site.publish("command/7");
    site.fill(&[&["plant"; 5][..], &["jobs"; 4], &["orders", "audit"]].concat());
    site.forget();
    assert_says(&wait_for_finding(&site.node, "disk_full")["advice"], DROP.trim_end());
    assert_eq!(site.lost(), 0);

    site.node.stop();
    site.node.testbed().set_settings(0, &format!("{GROUPS}{LIMIT}{DROP}"));
    site.node.start();
    site.sensor = site.node.client("").connect();
    let [mut slow, mut member] = ["slow", "member"].map(|client_id| site.stuck(client_id));
    site.forget();
    site.wait_for_room();
    let removed = wait_for_finding(&site.node, "messages_removed");
    assert_says(&removed["detail"], "forgotten");
    assert_says(&removed["detail"], "retention.when_full is drop_oldest");
    site.assert_counted(
        site.assert_lost_oldest("forgotten", "plant") + site.assert_lost_oldest("worker", "jobs"),
    );
    site.assert_gets_all(&mut site.resume("sleeper"), "command");
    site.assert_gets_all(&mut slow, "audit");
    site.assert_gets_all(&mut member, "orders");
}

#[test]
fn a_lagging_consumer_that_is_back_within_the_stated_absence_loses_nothing() {
    let mut site = Site::new();
    site.leave("forgotten", "plant/#");
    site.leave("lagging", "audit/#");
    let mut lagging = site.stuck("lagging");
    site.forget();
    while site.lost() == 0 {
        assert!(site.count * PAYLOAD_BYTES < 60 * MIB, "nothing is dropped");
        site.publish_many(&["audit", "audit", "plant"], 60);
    }
    lagging.disconnect();
    for _ in 0..50 {
        site.publish_many(&["audit"], 20);
        site.node.sleep(seconds(2));
    }
    site.restart();
    site.assert_gets_all(&mut site.resume("lagging"), "audit");
}

fn check_a_forgotten_integration(is_paused: bool, backlog_max: Value) {
    let mut site = Site::new();
    let node = site.node.clone();
    let target = node.target("target");
    target.script(|_| TargetAnswer::status(503));
    let began = node.now();
    // The messages of the window stay, and those of a default one would take all the room of this small disk.
    let settings =
        json!({ "topics": ["plant/#"], "format": "raw", "window": 64, "backlog_max": backlog_max });
    let out = node.integration("out").put_http(&target, settings);
    if is_paused {
        out.post("pause", json!({}));
    }
    site.fill(&["plant"]);
    node.sleep((began + ABSENCE - seconds(2)).saturating_sub(node.now()));
    assert_eq!(site.lost(), 0);
    out.wait(|status| status["messages"]["lost"] != 0);
    site.wait_for_room();
    assert_says(&wait_for_finding(&node, "messages_removed")["detail"], "$integration/out");
    let counted = number(&out.wait(|_| true)["messages"]["lost"]);

    // A worker may still have the removed messages in memory.
    node.kill();
    let retried = numbers_in(&target.requests());
    target.script(|_| TargetAnswer::status(200));
    node.start();
    out.post("resume", json!({}));
    out.wait(|status| status["messages"]["delivered"] != 0 && status["lag"]["messages"] == 0);
    let sent = &site.accepted["plant"];
    let kept = numbers_in(&target.accepted());
    // The messages that it was retrying stay, as those in flight to a session do.
    assert!(retried.is_subset(&kept) && sent[sent.len() - 150..].iter().all(|number| kept.contains(number)));
    assert!(sent.len() - kept.len() >= counted.max(50));
}

#[test]
fn an_integration_that_is_failing_for_the_stated_absence_loses_its_oldest_messages() {
    check_a_forgotten_integration(false, Value::Null);
}

#[test]
fn an_integration_that_is_paused_for_the_stated_absence_loses_its_oldest_messages() {
    check_a_forgotten_integration(true, json!("10GiB"));
}

#[test]
fn an_integration_that_its_dead_letters_have_stopped_loses_its_oldest_messages_and_no_letter() {
    let mut site = Site::new();
    let node = site.node.clone();
    let target = node.target("target");
    let settings = json!({ "topics": ["plant/#"], "url": target.url() + "/${payload.missing}", "window": 2 });
    let out = node.integration("out").put_http(&target, settings);
    let owed_letters = || {
        let letters = node.all_items(&format!("{}/dead_letters?limit=1000", out.path));
        Vec::from_iter(
            letters.iter().filter(|letter| letter["owed"] == true).map(|letter| letter["position"].clone()),
        )
    };
    site.publish_many(&["plant"], 400);
    out.wait_for_state("retrying");
    let before = owed_letters();
    site.fill(&["plant"]);
    site.forget();
    site.wait_for_room();
    assert!(site.lost() > 0 && before.len() > 150, "{} letters", before.len());
    assert_eq!(owed_letters(), before);
}

#[test]
fn a_working_integration_keeps_its_range_and_so_does_the_forgotten_session_within_it() {
    let mut site = Site::new();
    site.leave("forgotten", "#");
    site.publish_many(&["old"], 600);
    site.forget();
    let target = site.node.target("target");
    target.script(|_| TargetAnswer::Wait);
    let settings = json!({ "topics": ["plant/#"], "format": "raw", "window": 64, "backlog_max": "10GiB", "timeout": "5m" });
    site.node.integration("out").put_http(&target, settings).wait_for_state("running");
    // The second time the older messages have made room, and only the range is left to drop.
    for _ in 0..2 {
        site.has_refused = false;
        site.fill(&["plant"]);
        site.forget();
    }
    assert!((1..=600).contains(&site.lost()));
    site.restart();
    site.assert_gets_all(&mut site.resume("forgotten"), "plant");
    target.script(|_| TargetAnswer::status(200));
    let sent = BTreeSet::from_iter(site.accepted["plant"].iter().copied());
    site.node.until(|| numbers_in(&target.accepted()) == sent, |has_all| *has_all);
}

#[test]
fn a_burst_of_history_costs_a_modest_backlog_nothing() {
    let mut site = Site::new();
    site.leave("modest", "meter/#");
    site.publish_many(&["meter"], 400);
    site.forget();
    assert!(number(&site.node.get("retention")["owed_bytes"]) > 350 * PAYLOAD_BYTES);
    let picture = message("camera", vec![0; 250_000]);
    assert!((0..200).any(|_| site.sensor.try_publish(picture.clone()) == QUOTA_EXCEEDED));
    site.wait_for_room();
    assert_eq!(site.lost(), 0);
}

#[test]
fn sealed_partitions_make_room_too_and_each_loss_is_counted() {
    let mut site = Site::new();
    site.leave("forgotten", "plant/#");
    site.leave("sleeper", "command/7");
    site.publish("command/7");
    site.publish_many(&["plant"], 1_250);
    reshape(&site.node, json!({ "partitions": 3 }));
    site.sensor = site.node.client("").connect();
    site.publish_many(&["plant"], 550);
    site.forget();
    site.wait_for_room();
    site.assert_counted(site.assert_lost_oldest("forgotten", "plant"));
    site.assert_gets_all(&mut site.resume("sleeper"), "command");
}

#[test]
fn a_small_backlog_in_one_partition_outlasts_a_large_one_that_is_spread_over_all() {
    let mut site = Site::with([&format!("partitions = 16\nsession_groups = 2\n{LIMIT}{DROP}")]);
    site.leave("forgotten", "#");
    site.leave("modest", "meter/1");
    for number in 0..1_800 {
        site.publish(&if number % 20 == 0 {
            "meter/1".to_owned()
        } else {
            format!("plant/{}", number % 400)
        });
    }
    site.forget();
    site.wait_for_room();
    assert!(site.lost() > 0);
    site.restart();
    site.assert_gets_all(&mut site.resume("modest"), "meter");
}

/// Fills three nodes, of which only the last one has both the limit and the setting. Returns whether publishers are refused.
fn fill_without_a_loss(settings_of_two: &str) -> bool {
    let of_two = format!("{GROUPS}{settings_of_two}");
    let mut site = Site::with([&of_two, &of_two, &format!("{GROUPS}{LIMIT}{DROP}")]);
    site.leave("forgotten", "#");
    site.publish_many(&["plant"], 2_200);
    site.forget();
    site.node.sleep(seconds(30));
    site.publish("plant/1");
    assert_eq!(site.lost(), 0);
    assert_says(&wait_for_finding(&site.node, "disk_full")["advice"], "retention.when_full");
    site.assert_gets_all(&mut site.resume("forgotten"), "plant");
    site.has_refused
}

#[test]
fn nothing_is_deleted_unless_a_majority_has_the_setting() {
    assert!(fill_without_a_loss(LIMIT));
}

#[test]
fn nothing_is_deleted_unless_a_majority_is_nearly_full() {
    assert!(!fill_without_a_loss(DROP));
}

#[test]
fn no_single_device_of_a_fleet_is_blamed() {
    let mut site = Site::with([&format!("{GROUPS}{LIMIT}")]);
    (0..400).for_each(|number| site.leave(&format!("device-{number}"), &format!("orders/{number}")));
    let mut warnings = (0..800).filter_map(|number| {
        site.publish(&format!("orders/{}", number % 400));
        site.node.sleep(Duration::from_millis(250));
        (number % 20 == 0).then(|| finding(&site.node, "backlog_fills_disk"))
    });
    let warning = warnings.find(Value::is_object).expect("a warning at 40 % of the space");
    assert!(text(&warning["detail"]).starts_with("Many consumers hold"), "{warning}");
    assert!(!text(&warning["advice"]).contains("--forget") && warning["consumers"][0].is_null(), "{warning}");
}

fn only_a_forgotten_session_is_refused(mut site: Site) {
    site.leave("forgotten", "own/#");
    site.leave("sleeper", "commands/#");
    while !site.has_refused {
        site.publish_many(&["own"], 20);
        site.node.sleep(seconds(1));
    }
    assert_eq!(wait_for_finding(&site.node, "backlog_refused")["subject"], "forgotten");
    site.has_refused = false;
    site.publish_many(&["commands"], 5);
    for _ in 0..20 {
        site.publish_many(&["other"], 10);
        site.node.sleep(seconds(4));
    }
    assert!(!site.has_refused && finding(&site.node, "disk_full").is_null());
    site.assert_gets_all(&mut site.resume("sleeper"), "commands");
    site.assert_gets_all(&mut site.resume("forgotten"), "own");
    site.node.until(|| site.sensor.try_publish(message("own/a", "x")), |reason| *reason < 0x80);
    site.node.until(|| finding(&site.node, "backlog_refused"), Value::is_null);
}

#[test]
fn by_default_only_the_messages_for_a_forgotten_session_are_refused_and_none_is_lost() {
    only_a_forgotten_session_is_refused(Site::with([&format!("{GROUPS}{LIMIT}")]));
}

#[test]
fn three_nodes_refuse_only_the_messages_for_a_forgotten_session_too() {
    only_a_forgotten_session_is_refused(Site::with([format!("{GROUPS}{LIMIT}").as_str(); 3]));
}
