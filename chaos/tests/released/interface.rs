//! Commands, flags, settings, routes, answer fields and metrics of `interface.txt` still exist.
//!
//! A line of that file is a subject, a colon, and the names that the subject has.

use std::collections::BTreeSet;
use std::time::Duration;

use clap::{Command, CommandFactory};
use holdfast_chaos::cluster::{Cluster, ClusterConfig};
use holdfast_chaos_net::seed::Seed;
use holdfast_node_base::metrics::METRICS;
use holdfast_node_cli::Cli;
use holdfast_node_config::KEYS;
use serde_json::{Value, json};

use crate::binary;

const TIMEOUT: Duration = Duration::from_secs(60);

/// Names that this build offers, each as `subject: name`.
#[derive(Default)]
struct Interface(BTreeSet<String>);

impl Interface {
    fn add(&mut self, subject: &str, name: &str) {
        self.0.insert(format!("{subject}: {name}"));
    }

    fn add_command(&mut self, subject: &str, command: &Command) {
        for arg in command.get_arguments() {
            let longs = arg.get_long().into_iter().chain(arg.get_all_aliases().unwrap_or_default());
            longs.for_each(|long| self.add(subject, &format!("--{long}")));
            let shorts = arg.get_short().into_iter().chain(arg.get_all_short_aliases().unwrap_or_default());
            shorts.for_each(|short| self.add(subject, &format!("-{short}")));
        }
        for subcommand in command.get_subcommands() {
            for name in subcommand.get_all_aliases().chain([subcommand.get_name()]) {
                self.add(subject, name);
                self.add_command(&format!("{subject} {name}"), subcommand);
            }
        }
    }

    /// Adds a command of `holdfast-chaos` by its help, because its definition is private to the program.
    fn add_chaos_command(&mut self, path: &[&str]) {
        let program = env!("CARGO_BIN_EXE_holdfast-chaos");
        let output = std::process::Command::new(program).args(path).arg("-h").output().expect("it runs");
        let help = String::from_utf8(output.stdout).expect("text");
        let subject = [&["command holdfast-chaos"], path].concat().join(" ");
        for line in help.lines() {
            let flags = line.split_whitespace().take_while(|word| word.starts_with('-'));
            flags.for_each(|flag| self.add(&subject, flag.trim_end_matches(',')));
        }
        let commands = help.lines().skip_while(|line| *line != "Commands:").skip(1);
        for name in commands.map_while(|line| line.split_whitespace().next()).filter(|name| *name != "help") {
            self.add(&subject, name);
            self.add_chaos_command(&[path, &[name]].concat());
        }
    }

    fn add_routes(&mut self, api: &Value) {
        for (path, methods) in entries(&api["paths"]) {
            for (method, operation) in entries(methods) {
                let route = format!("{} {path}", method.to_uppercase());
                for parameter in operation["parameters"].as_array().into_iter().flatten() {
                    let name = resolved(api, parameter)["name"].as_str().expect("a name");
                    self.add(&format!("parameters {route}"), name);
                }
                self.add_content(&format!("body {route}"), api, &operation["requestBody"]);
                for (status, response) in entries(&operation["responses"]) {
                    self.add(&format!("route {route}"), status);
                    self.add_content(&format!("answer {route} {status}"), api, response);
                }
            }
        }
    }

    fn add_content(&mut self, subject: &str, api: &Value, message: &Value) {
        for (_, content) in entries(&resolved(api, message)["content"]) {
            self.add_fields(subject, api, &content["schema"]);
        }
    }

    /// Adds the fields of a schema. The subject of a nested object ends with the names that lead to it.
    fn add_fields(&mut self, subject: &str, api: &Value, schema: &Value) {
        let schema = resolved(api, schema);
        for (name, field) in entries(&schema["properties"]) {
            self.add(subject, name);
            self.add_fields(&format!("{subject} .{name}"), api, field);
        }
        let parts = ["allOf", "anyOf", "oneOf"].iter().filter_map(|key| schema[key].as_array()).flatten();
        for part in parts.chain(schema.get("items")).chain(schema.get("additionalProperties")) {
            self.add_fields(subject, api, part);
        }
    }

    /// The names of a list that this build does not offer.
    fn missing(&self, list: &str) -> Vec<String> {
        let lines = list.lines().map(|line| line.split_once(": ").expect("a subject and its names"));
        let names =
            lines.flat_map(|(subject, names)| names.split(' ').map(move |name| format!("{subject}: {name}")));
        names.filter(|name| !self.0.contains(name)).collect()
    }
}

fn entries(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten()
}

fn resolved<'a>(api: &'a Value, value: &'a Value) -> &'a Value {
    let Some(reference) = value["$ref"].as_str() else { return value };
    let target = api.pointer(reference.trim_start_matches('#'));
    resolved(api, target.unwrap_or_else(|| panic!("{reference} does not exist")))
}

fn served_openapi() -> Value {
    let cluster =
        Cluster::local(&ClusterConfig::new(binary::holdfast(), 1), &mut Seed::new(1)).expect("a node");
    cluster.start_all(TIMEOUT).expect("it serves");
    let (_, text) = cluster.nodes()[0].request("GET /api/v1/openapi.json", TIMEOUT).expect("it answers");
    serde_json::from_str(&text).expect("JSON")
}

#[test]
fn every_released_command_flag_setting_route_field_and_metric_exists() {
    let mut interface = Interface::default();
    let mut command = Cli::command();
    command.build();
    interface.add_command("command holdfast", &command);
    interface.add_chaos_command(&[]);
    KEYS.iter().for_each(|key| interface.add("setting", key.name));
    METRICS.iter().for_each(|metric| interface.add("metric", metric.name));
    interface.add_routes(&served_openapi());
    let missing = interface.missing(include_str!("interface.txt"));
    assert!(missing.is_empty(), "released, and gone:\n{}", missing.join("\n"));
}

#[test]
fn a_flag_or_field_that_has_gone_is_named_and_an_alias_counts() {
    let mut interface = Interface::default();
    let flag = clap::Arg::new("new").long("new").alias("old");
    interface.add_command("command x", &Command::new("x").arg(flag));
    let api = json!({ "Item": { "properties": { "id": {} } } });
    interface.add_fields(
        "answer",
        &api,
        &json!({ "properties": { "items": { "items": { "$ref": "#/Item" } } } }),
    );
    let missing = interface.missing("command x: --old --gone\nanswer: items\nanswer .items: id size");
    assert_eq!(missing, ["command x: --gone", "answer .items: size"]);
}
