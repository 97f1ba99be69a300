//! `holdfast client capture`: the packets of one client id, one on each line. Notes go to standard error.

use std::collections::BTreeSet;
use std::time::Duration;

use clap::Args;
use holdfast_node_api::format::printable;
use serde_json::{Value, json};
use ureq::http::Method;

use super::access::{cell, encode};
use super::messages::payload;
use super::node_names::names;
use crate::client::{ApiClient, CallError};
use crate::times::seconds;

/// Pause between two requests for new packets.
const POLL: Duration = Duration::from_millis(500);
/// Fields of a capture that list nodes, and what they mean.
const NOTES: [(&str, &str); 2] = [
    ("full_nodes", "has reached the size limit of a capture, and records no more"),
    ("missing_nodes", "does not respond or does not have this capture, so packets may be missing"),
];

/// Arguments of `holdfast client capture`.
#[derive(Debug, Args)]
pub struct CaptureArgs {
    /// Client Identifier
    pub(super) client_id: String,
    /// How long to record, at most 1h
    #[arg(long = "for", value_name = "TIME", default_value = "5m", value_parser = seconds)]
    length: u64,
    /// Print the last capture instead of starting one
    #[arg(long, conflicts_with_all = ["length", "stop"])]
    show: bool,
    /// End the capture, and print it
    #[arg(long, conflicts_with = "length")]
    stop: bool,
}

impl CaptureArgs {
    /// Passes each packet to `show` as a line and as JSON, until that returns false or the capture ends.
    ///
    /// # Errors
    /// [`CallError`] if the node refuses the capture or does not respond.
    pub fn run(&self, api: &ApiClient, mut show: impl FnMut(&str, &Value) -> bool) -> Result<(), CallError> {
        let path = format!("/api/v1/clients/{}/capture", encode(&self.client_id));
        if self.stop {
            api.send(Method::DELETE, &path, None)?;
        } else if !self.show {
            let started = api.send(Method::POST, &path, Some(&json!({ "seconds": self.length })))?;
            eprintln!(
                "{}",
                printable(&format!("capturing {} until {}", self.client_id, cell(&started["until"])))
            );
        }
        let mut capture: Value = api.get(&path)?;
        let from = capture["from"].clone();
        if from.is_null() {
            return Err(CallError::Unknown("this client id has no capture".to_owned()));
        }
        let mut noted = BTreeSet::new();
        while capture["from"] == from {
            let is_read = items(&capture["items"]).all(|packet| show(&line(packet), packet));
            for (field, note) in NOTES {
                for node in items(&capture[field]).filter_map(Value::as_u64) {
                    if noted.insert((field, node)) {
                        eprintln!("node {} {note}", printable(&names(api).of(node)));
                    }
                }
            }
            if !is_read || self.show || self.stop || capture["recording"] != true {
                return Ok(());
            }
            std::thread::sleep(POLL);
            capture = api.get(&format!("{path}?after={}", encode(&cell(&capture["position"]))))?;
        }
        Err(CallError::Unknown("the capture was replaced by another one, or lost in a restart".to_owned()))
    }
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn line(packet: &Value) -> String {
    let mut words = vec![cell(&packet["time"]), format!("node {}", packet["node"])];
    words.extend(["address", "direction", "kind"].map(|field| cell(&packet[field])));
    words.extend(packet["packet_id"].as_u64().map(|id| format!("id={id}")));
    words.extend(items(&packet["topics"]).chain(items(&packet["codes"])).map(cell));
    words.extend([cell(&packet["detail"]), payload(packet, "payload")]);
    words.retain(|word| !word.is_empty());
    printable(&words.join(" "))
}
