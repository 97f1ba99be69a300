//! The names of nodes for operators: a number, and the host of its cluster link, as in `2 (kelp-1)`.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::str::FromStr;

use crate::format::listed;

/// A node as an operator has typed it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NodeRef {
    /// Its number.
    Number(u64),
    /// Its host, the first label of that, or its whole address.
    Host(String),
}

impl FromStr for NodeRef {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if !text.bytes().all(|byte| byte.is_ascii_digit()) {
            return Ok(Self::Host(text.to_owned()));
        }
        text.parse().map(Self::Number).map_err(|_| "expected the number or the host of a node")
    }
}

/// Reason why a host does not name one node.
#[derive(Debug, PartialEq, Eq)]
pub struct HostError(String);

impl std::fmt::Display for HostError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for HostError {}

/// The addresses (`HOST:PORT`) of the nodes of a cluster, by their numbers. A node that is not among them has only its number.
#[derive(Clone, Debug, Default)]
pub struct NodeNames(BTreeMap<u64, String>);

impl FromIterator<(u64, String)> for NodeNames {
    fn from_iter<I: IntoIterator<Item = (u64, String)>>(addresses: I) -> Self {
        Self(addresses.into_iter().collect())
    }
}

impl NodeNames {
    /// What follows the word "node": `2 (kelp-1)`, or `2` if the host tells nothing.
    pub fn of(&self, node: u64) -> String {
        self.shown_host(node).map_or_else(|| node.to_string(), |host| format!("{node} ({host})"))
    }

    /// `node 2 (kelp-1)`, or `nodes 2 (kelp-1) and 3 (kelp-2)`.
    pub fn listed(&self, nodes: impl IntoIterator<Item = u64>) -> String {
        let names: Vec<String> = nodes.into_iter().map(|node| self.of(node)).collect();
        format!("{} {}", if names.len() == 1 { "node" } else { "nodes" }, listed(&names))
    }

    /// The same at the start of a sentence.
    pub fn listed_as_subject(&self, nodes: impl IntoIterator<Item = u64>) -> String {
        self.listed(nodes).replacen('n', "N", 1)
    }

    /// The number of a node. A number is taken as it is.
    ///
    /// # Errors
    /// [`HostError`] if no node has the host, or if several have it.
    pub fn find(&self, node: &NodeRef) -> Result<u64, HostError> {
        let wanted = match node {
            NodeRef::Number(number) => return Ok(*number),
            NodeRef::Host(wanted) => wanted,
        };
        let is_meant = |address: &str| {
            let host = host_of(address);
            [address, host, first_label(host)].iter().any(|name| name.eq_ignore_ascii_case(wanted))
        };
        let all = self.0.iter().map(|(number, address)| (*number, address.as_str()));
        let meant: Vec<_> = all.clone().filter(|(_, address)| is_meant(address)).collect();
        let described = |nodes: Vec<(u64, &str)>| {
            listed(&nodes.iter().map(|(number, address)| format!("{number} ({address})")).collect::<Vec<_>>())
        };
        match meant[..] {
            [(number, _)] => Ok(number),
            [] => Err(HostError(format!(
                "no node has the host {wanted}; the nodes are {}",
                described(all.collect())
            ))),
            _ => Err(HostError(format!(
                "{wanted} is the host of the nodes {}; name one by its number",
                described(meant)
            ))),
        }
    }

    /// The shortest form of the host that tells it from the other hosts.
    pub fn shown_host(&self, node: u64) -> Option<&str> {
        let host = host_of(self.0.get(&node)?);
        let mut others =
            self.0.values().map(|address| host_of(address)).filter(|other| *other != host).peekable();
        if names_no_machine(host) || others.peek().is_none() {
            return None;
        }
        let short = first_label(host);
        // A command would take such a label for the number of a node.
        let is_number = short.bytes().all(|byte| byte.is_ascii_digit());
        let is_ambiguous = is_number || others.any(|other| first_label(other).eq_ignore_ascii_case(short));
        Some(if is_ambiguous { host } else { short })
    }
}

fn host_of(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']'])
}

/// An IP address has no labels, and stays whole.
fn first_label(host: &str) -> &str {
    if host.parse::<IpAddr>().is_ok() { host } else { host.split_once('.').map_or(host, |(label, _)| label) }
}

fn names_no_machine(host: &str) -> bool {
    host.is_empty()
        || host.eq_ignore_ascii_case("localhost")
        || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback() || ip.is_unspecified())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(addresses: &str) -> NodeNames {
        (1..).zip(addresses.split(' ').map(str::to_owned)).collect()
    }

    #[test]
    fn a_host_is_shown_as_far_as_it_tells_nodes_apart_and_a_command_takes_that_form() {
        for (addresses, shown) in [
            ("kelp-1:7883 kelp-2:7883", Some("kelp-1")),
            ("holdfast-0.holdfast.svc:7883 holdfast-1.holdfast.svc:7883", Some("holdfast-0")),
            ("mqtt.east.example:7883 mqtt.west.example:7883", Some("mqtt.east.example")),
            ("2.kelp.example:7883 3.kelp.example:7883", Some("2.kelp.example")),
            ("10.0.0.1:7883 11.0.0.2:7883", Some("10.0.0.1")),
            ("[fd00::1]:7883 [fd00::2]:7883", Some("fd00::1")),
            ("kelp:7881 kelp:7882", None),
            ("127.0.0.1:7881 localhost:7882", None),
            ("kelp:7883", None),
        ] {
            let names = names(addresses);
            assert_eq!(names.of(1), shown.map_or("1".to_owned(), |host| format!("1 ({host})")));
            assert_eq!(names.find(&shown.unwrap_or("1").parse().unwrap()), Ok(1), "{addresses}");
            assert_eq!(names.of(9), "9");
        }
    }

    #[test]
    fn a_host_with_several_nodes_or_none_is_refused() {
        let names = names("kelp-1:7883 kelp-2:7881 kelp-2:7882");
        let find = |text: &str| names.find(&text.parse().unwrap()).map_err(|error| error.to_string());
        assert_eq!([find("KELP-1"), find("kelp-2:7882")], [Ok(1), Ok(3)]);
        assert_eq!(
            find("kelp-2").unwrap_err(),
            "kelp-2 is the host of the nodes 2 (kelp-2:7881) and 3 (kelp-2:7882); name one by its number"
        );
        assert!(
            find("kelp")
                .unwrap_err()
                .starts_with("no node has the host kelp; the nodes are 1 (kelp-1:7883), ")
        );
    }
}
