//! Value and origin of each setting, from flags, environment, file and defaults.

use std::collections::{BTreeSet, HashMap};
use std::net::{IpAddr, SocketAddr};
use std::path::Path;

use holdfast_cluster::link::is_loopback_address;
use holdfast_node_base::text;

use crate::Sources;
use crate::file::{self, Found};
use crate::key::{KEYS, Key, LISTENER};
use crate::mistake::{Mistakes, Origin};
use crate::suggestion::unknown_key;
use crate::value::{self, Kind, Value};
use crate::variables::{self, UnknownVariable};

/// The usual UDP port of the cluster link.
const LINK_PORT: u16 = 7883;

/// Effective value of each setting, and its origin. Settings with an invalid value are missing.
#[derive(Debug)]
pub(crate) struct Layers {
    pub(crate) values: HashMap<String, (Value, Origin)>,
    pub(crate) warnings: Vec<String>,
}

/// Reads all sources, those with the lowest priority first. Invalid values are added to `mistakes`, also if another
/// source overrides them.
pub(crate) fn read(sources: &Sources, mistakes: &mut Mistakes) -> Layers {
    let mut layers = Layers { values: HashMap::new(), warnings: Vec::new() };
    for key in KEYS {
        let value =
            if key.default.is_empty() { Ok(Value::Unset) } else { value::read(key.kind, key.default) };
        layers.put(key.name, value, Origin::Default, mistakes);
    }
    if let Some(path) = &sources.file {
        layers.read_file(path, mistakes);
    }
    for (name, text) in &sources.environment {
        match Key::of_variable(name) {
            Some((key, dotted)) => {
                layers.put(&dotted, value::read(key.kind, text), Origin::Environment(name.clone()), mistakes)
            }
            None => match variables::judge(name, text) {
                UnknownVariable::Ignore => {}
                UnknownVariable::Warn(warning) => layers.warnings.push(warning),
                UnknownVariable::Refuse(reason) => {
                    mistakes.add(Origin::Environment(name.clone()), "", reason)
                }
            },
        }
    }
    for (name, text) in &sources.flags {
        let key =
            KEYS.iter().find(|key| key.flag == Some(name)).expect("every flag of start has its row in KEYS");
        layers.put(key.name, value::read(key.kind, text), Origin::Flag(name), mistakes);
    }
    layers.complete_seeds();
    layers.open_link_to_seeds(mistakes);
    layers.size_for_nodes();
    layers
}

impl Layers {
    fn has_link_key(&self) -> bool {
        matches!(self.values.get("cluster.link_key_file"), Some((Value::Text(_), _)))
    }

    /// A seed may be a port alone, as the listener that it names may be. With a link key it may also be a host alone.
    fn complete_seeds(&mut self) {
        let has_link_key = self.has_link_key();
        let Some((Value::List(seeds), _)) = self.values.get_mut("cluster.seeds") else { return };
        for seed in seeds {
            if let Some(address) = value::bare_port(seed) {
                *seed = address.to_string();
            } else if has_link_key && let Ok(ip) = seed.parse::<IpAddr>() {
                *seed = SocketAddr::new(ip, LINK_PORT).to_string();
            } else if has_link_key && is_host_alone(seed) {
                *seed = format!("{seed}:{LINK_PORT}");
            }
        }
    }

    /// With a link key and seeds on other machines, the link listens by default on all interfaces, at the port of the seeds.
    fn open_link_to_seeds(&mut self, mistakes: &mut Mistakes) {
        const KEY: &str = "listeners.cluster";
        let Some((Value::List(seeds), origin)) = self.values.get("cluster.seeds") else { return };
        let is_default = matches!(self.values.get(KEY), Some((_, Origin::Default)));
        if !is_default || !self.has_link_key() || seeds.iter().all(|seed| is_loopback_address(seed)) {
            return;
        }
        let ports: BTreeSet<u16> =
            seeds.iter().filter_map(|seed| seed.rsplit_once(':')?.1.parse().ok()).collect();
        if ports.len() > 1 {
            let text = "the seeds have different ports, so this node cannot tell its own; set it, as in --cluster 0.0.0.0:PORT";
            return mistakes.add(origin.clone(), KEY, text);
        }
        let port = ports.first().copied().unwrap_or(LINK_PORT);
        self.put(KEY, value::read(Kind::Address, &format!("0.0.0.0:{port}")), Origin::Default, mistakes);
    }

    /// Raises the default numbers of groups to two partitions and one session group for each node, as powers of two.
    fn size_for_nodes(&mut self) {
        let seeds = match self.values.get("cluster.seeds") {
            Some((Value::List(seeds), _)) => BTreeSet::from_iter(seeds).len() as u64,
            _ => 0,
        };
        let expected = match self.values.get("nodes_expected") {
            Some((Value::Number(nodes), _)) => *nodes,
            _ => 0,
        };
        let nodes = expected.max(seeds).min(512);
        for (key, per_node) in [("partitions", 2), ("session_groups", 1)] {
            match self.values.get_mut(key) {
                Some((Value::Number(count), Origin::Default)) => {
                    *count = (per_node * nodes.next_power_of_two()).max(*count)
                }
                Some((Value::Number(count), _)) if *count < per_node * expected => {
                    self.warnings.push(format!("{key} = {count} is too few for nodes_expected = {expected}"));
                }
                _ => {}
            }
        }
    }

    fn put(&mut self, key: &str, value: Result<Value, String>, origin: Origin, mistakes: &mut Mistakes) {
        match value {
            Ok(value) => {
                self.values.insert(key.to_owned(), (value, origin));
            }
            Err(text) => mistakes.add(origin, key, text),
        }
    }

    /// Names of the listeners that have settings of their own, in alphabetical order.
    pub(crate) fn listeners(&self) -> BTreeSet<String> {
        let names = self.values.keys().filter_map(|key| key.strip_prefix(LISTENER)?.rsplit_once('.'));
        names.map(|(name, _)| name.to_owned()).filter(|name| name != "*").collect()
    }

    fn read_file(&mut self, path: &Path, mistakes: &mut Mistakes) {
        let text = match text::read(path) {
            Ok(text) => text,
            Err(error) => {
                mistakes.add(Origin::File(path.into(), None), "", format!("cannot be read: {error}"));
                return;
            }
        };
        let (entries, mut errors) = file::read(&text);
        if !errors.is_empty() && file::is_of_mosquitto(&text) {
            let advice = format!(
                "is a configuration of mosquitto; convert it with `holdfast import mosquitto {} --out DIR`",
                path.display()
            );
            return mistakes.add(Origin::File(path.into(), None), "", advice);
        }
        let first_mistake = mistakes.0.len();
        for entry in entries {
            let origin = Origin::File(path.into(), Some(entry.line));
            let Some(key) = Key::named(&entry.key) else {
                mistakes.add(origin, &entry.key, unknown_key(&entry.key));
                continue;
            };
            let value = match file::take_unquoted(&mut errors, &entry) {
                Some(text) => Err(unquoted(key.kind, text)),
                None => from_file(key.kind, entry.found),
            };
            self.put(&entry.key, value, origin, mistakes);
        }
        for (line, text) in errors {
            mistakes.add(Origin::File(path.into(), Some(line)), "", text);
        }
        mistakes.0[first_mistake..].sort_by_key(|mistake| match mistake.origin {
            Origin::File(_, line) => line,
            _ => None,
        });
    }
}

/// Whether a seed is a name or an IPv6 address in brackets, without a port. A number is a wrong port rather than a name.
fn is_host_alone(seed: &str) -> bool {
    (!seed.contains(':') || seed.ends_with(']')) && !seed.bytes().all(|byte| byte.is_ascii_digit())
}

/// Describes a value without quotes that TOML does not know, such as `10GB` or `yes`.
fn unquoted(kind: Kind, text: &str) -> String {
    match kind {
        Kind::Count { .. } | Kind::Switch => format!("`{text}` is not {kind}"),
        _ => format!("a string needs quotes; write \"{text}\""),
    }
}

/// Converts a value of the file, which has a type of its own: a number is no string, and a time is one.
fn from_file(kind: Kind, found: Found) -> Result<Value, String> {
    match (kind, found) {
        (Kind::Count { .. } | Kind::Size { .. } | Kind::Address | Kind::Addresses, Found::Number(text)) => {
            value::read(kind, &text)
        }
        (Kind::Addresses, Found::Numbers(texts)) => value::read(kind, &texts.join(",")),
        (Kind::List, Found::Numbers(_)) => Err(format!("has a number; expected {kind}, each in quotes")),
        (Kind::Switch, Found::Switch(switch)) => Ok(Value::Switch(switch)),
        (Kind::List, Found::List(texts)) => Ok(Value::List(texts)),
        (Kind::Addresses, Found::List(texts)) if texts.is_empty() => Ok(Value::Addresses(Vec::new())),
        (Kind::Addresses | Kind::Rates, Found::List(texts)) => value::read(kind, &texts.join(",")),
        (Kind::Count { .. } | Kind::Switch, Found::Text(text)) => {
            Err(format!("is the string \"{text}\"; expected {kind}, without quotes"))
        }
        (Kind::Time { .. }, Found::Number(text)) => {
            let mut examples = ["s", "d", "h", "m", "ms"].iter().map(|unit| format!("{text}{unit}"));
            Err(match examples.find(|example| value::read(kind, example).is_ok()) {
                Some(example) => format!("{text} has no unit; write a string such as \"{example}\""),
                None => format!("{text} has no unit; expected {kind}, in quotes"),
            })
        }
        (Kind::Unavailable, Found::Other(_) | Found::Number(_) | Found::Switch(_) | Found::List(_)) => {
            value::read(kind, "set")
        }
        (kind, Found::Text(text)) => value::read(kind, &text),
        (kind, Found::Other(name)) => Err(format!("is of the type {name}; expected {kind}")),
        (kind, Found::Number(text)) => Err(format!("is the number {text}; expected {kind}")),
        (kind, Found::Switch(switch)) => Err(format!("is {switch}; expected {kind}")),
        (kind, Found::List(_) | Found::Numbers(_)) => Err(format!("is an array; expected {kind}")),
    }
}
