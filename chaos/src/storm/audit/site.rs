//! A real cluster under audit: MQTT over sockets, and the admin API.

use std::thread;
use std::time::{Duration, Instant};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use holdfast_chaos_checkers::history::Message;
use holdfast_chaos_checkers::readers::{Backlog, Listing, Trace};
use holdfast_chaos_net::client::Client;
use holdfast_chaos_net::seed::Seed;
use holdfast_chaos_net::wire;
use holdfast_chaos_net::wire::{Connect, Level};
use holdfast_node_base::clock::parse_rfc_3339;
use serde_json::Value;

use super::super::api::escaped;
use super::super::context::StormContext;
use crate::audit::{Reply, Site};
use crate::workload::payload;

/// Time for which a client waits for a packet. It is far longer than a wait that the health has to report.
const PACKET_MAX: Duration = Duration::from_secs(30);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Time in which a search has to end.
const SEARCH_MAX: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_millis(200);
/// Time in which the broker closes a connection after a DISCONNECT.
const CLOSE_MAX: Duration = Duration::from_secs(1);
/// Half of `retention.age` in the settings of a storm.
const KEPT_AGE: Duration = Duration::from_secs(30);

pub(super) struct StormSite<'a> {
    pub(super) context: &'a StormContext<'a>,
    /// The only node that it uses. `None`: a random member for each connection and request.
    node: Option<usize>,
    seed: Seed,
    /// The time since which too little was published to reach a limit of retention in bytes.
    pub(super) small_since: Option<Duration>,
}

impl<'a> StormSite<'a> {
    pub(super) fn new(context: &'a StormContext<'a>, seed: Seed) -> Self {
        Self { context, node: None, seed, small_since: None }
    }

    pub(super) fn of_node(context: &'a StormContext<'a>, node: usize) -> Self {
        Self { node: Some(node), ..Self::new(context, Seed::new(0)) }
    }

    fn pick(&mut self) -> usize {
        self.node.unwrap_or_else(|| self.context.random_node(&mut self.seed))
    }

    fn get(&mut self, path: &str) -> Result<Value, String> {
        let node = self.pick();
        let failed = |why: String| format!("GET {path} at node {}: {why}", node + 1);
        match self.context.node(node).request(&format!("GET /api/v1/{path}"), REQUEST_TIMEOUT) {
            Ok((200, body)) => serde_json::from_str(&body).map_err(|error| failed(error.to_string())),
            Ok((status, body)) => Err(failed(format!("{status} {}", body.trim()))),
            Err(error) => Err(failed(error.to_string())),
        }
    }
}

/// The message of the workload in a message of the API.
fn decode(item: &Value) -> Result<Message, String> {
    let topic = item["topic"].as_str().unwrap_or_default();
    let bytes = STANDARD.decode(item["payload"].as_str().unwrap_or_default()).unwrap_or_default();
    payload::decode(&bytes, topic.as_bytes())
        .map_err(|fault| format!("the message at {}: {fault}", item["position"]))
}

fn time(value: &Value) -> Option<u64> {
    value.as_str().and_then(parse_rfc_3339)
}

impl Site for StormSite<'_> {
    type Connection = Client;

    const LAG_MAX: Duration = Duration::from_secs(5);

    fn now(&self) -> Duration {
        self.context.now()
    }

    fn pause(&mut self) {
        thread::sleep(PAUSE);
    }

    fn connect(&mut self, client_id: &str, is_durable: bool) -> Result<Client, String> {
        let connect = Connect {
            level: Level::V5,
            client_id,
            clean: !is_durable,
            keep_alive: 0,
            // Longer than a storm, and than the error of its clocks.
            expiry: if is_durable { 30 * 86_400 } else { 0 },
            receive_maximum: 0,
        };
        let node = self.pick();
        match Client::open(self.context.node(node).mqtt(), &connect, PACKET_MAX) {
            Ok((client, connack)) if connack.code == 0 => Ok(client),
            Ok((_, connack)) => {
                Err(format!("node {} refuses {client_id} with {:#x}", node + 1, connack.code))
            }
            Err(error) => Err(format!("{client_id} cannot connect to node {}: {error}", node + 1)),
        }
    }

    fn exchange(
        &mut self,
        client: &mut Client,
        mut out: Vec<u8>,
        is_last: &mut dyn FnMut(Reply) -> bool,
    ) -> Result<(), String> {
        let began = Instant::now();
        let mut is_done = false;
        loop {
            client.send(&std::mem::take(&mut out)).map_err(|error| error.to_string())?;
            if is_done {
                return Ok(());
            }
            if began.elapsed().min(client.idle_time()) > PACKET_MAX {
                return Err(format!("no packet has come for {PACKET_MAX:?}"));
            }
            let read = client.read(|packet| {
                is_done = Reply::of(&packet, &mut out).is_some_and(&mut *is_last);
                !is_done
            });
            read.map_err(|error| error.to_string())?;
        }
    }

    /// A socket that is closed with unread input is reset, and the broker might lose the last acknowledgements.
    fn disconnect(&mut self, mut client: Client) {
        let mut out = Vec::new();
        wire::disconnect(&mut out);
        let deadline = Instant::now() + CLOSE_MAX;
        if client.send(&out).is_ok() {
            while client.read(|_| true).is_ok() && Instant::now() < deadline {}
        }
    }

    /// Each page comes from any node.
    fn search(&mut self, filter: &str) -> Result<Listing, String> {
        let first = format!("messages?from=first&filter={}", escaped(filter));
        let deadline = Instant::now() + SEARCH_MAX;
        let mut listing = Listing::default();
        let mut cursor = String::new();
        while Instant::now() < deadline {
            let limit = [50, 1_000][self.seed.below(2) as usize];
            let page = self.get(&format!("{first}&limit={limit}{cursor}"))?;
            for item in page["items"].as_array().ok_or("a page has no items")? {
                listing.messages.push((decode(item)?, time(&item["time"]).ok_or("a message has no time")?));
            }
            listing.complete_since = listing.complete_since.max(time(&page["complete_since"]));
            let Some(next) = page["next_cursor"].as_str() else { return Ok(listing) };
            cursor = format!("&cursor={}", escaped(next));
        }
        Err(format!("the search has not ended within {SEARCH_MAX:?}"))
    }

    fn trace(&mut self, client_id: &str, topic: &str) -> Result<Trace, String> {
        let trace = self.get(&format!("clients/{client_id}/trace?topic={}", escaped(topic)))?;
        let last = trace["steps"].as_array().and_then(|steps| steps.last()).ok_or("a trace has no steps")?;
        let state = match (last["step"].as_str(), last["passed"].as_bool()) {
            (Some("published"), None) => return Ok(Trace::Unfinished),
            (Some("published"), Some(false)) => return Ok(Trace::NotFound),
            (Some("delivered"), Some(false)) => Trace::Waits,
            // After a restart the nodes only know that the cursor has passed it.
            (Some("delivered"), Some(true) | None) => Trace::Received,
            _ => return Err(format!("the trace of {topic} says: {}", trace["sentence"])),
        };
        // A position is `TIME.PARTITION.OFFSET`.
        let (_, place) = trace["position"].as_str().and_then(|text| text.split_once('.')).unwrap_or_default();
        decode(&self.get(&format!("messages/{}", place.replace('.', "/")))?).map(state)
    }

    fn backlog(&mut self, client_id: &str) -> Result<Backlog, String> {
        let rates = self.get(&format!("clients/{client_id}/rates"))?;
        let count = |field: &str| rates[field].as_u64().ok_or_else(|| format!("the rates lack {field}"));
        Ok(Backlog {
            waiting: count("waiting")?,
            is_partial: rates["waiting_is_more"] == true,
            behind: count("behind")?,
        })
    }

    fn kept_from(&self) -> Duration {
        self.small_since.map_or(Duration::MAX, |since| since.max(self.now().saturating_sub(KEPT_AGE)))
    }

    fn may_cuts_differ(&self) -> bool {
        self.context.cluster.members().len() > 1
    }
}
