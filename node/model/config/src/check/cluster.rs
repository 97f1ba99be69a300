//! Checks of the cluster settings.

use std::net::SocketAddr;

use holdfast_cluster::founding::SEEDS_MAX;
use holdfast_cluster::link::{FRAME_BYTES_MAX, key as link_key};

use crate::layers::Layers;
use crate::mistake::{Mistakes, Origin};
use crate::{Cluster, ClusterTls};

const TLS: [&str; 3] = ["cluster.tls.ca", "cluster.tls.cert", "cluster.tls.key"];
const LINK_KEY: &str = "cluster.link_key_file";

/// The cluster settings; `None` if one is invalid.
pub(super) fn finish(layers: &Layers) -> Option<Cluster> {
    let [ca, cert, key] = TLS.map(|key| layers.text(key).map(Into::into));
    Some(Cluster {
        seeds: layers.list("cluster.seeds")?,
        advertise: layers.text("cluster.advertise").map(str::to_owned),
        tls: ca.zip(cert).zip(key).map(|((ca, cert), key)| ClusterTls { ca, cert, key }),
        link_key_file: link_key_file(layers).map(Into::into),
        tick: layers.time("cluster.tick")?,
        heartbeat: layers.time("cluster.heartbeat")?,
        election_timeout_min: layers.time("cluster.election_timeout_min")?,
        election_timeout_max: layers.time("cluster.election_timeout_max")?,
        lease: layers.time("cluster.lease")?,
        zone: layers.text("cluster.zone").filter(|zone| !zone.is_empty()).map(str::to_owned),
        replace_after: layers.time("cluster.replace_after")?,
        move_rate: layers.number("cluster.move_rate")?,
    })
}

/// Adds the mistakes in the cluster settings.
pub(super) fn check(layers: &Layers, mistakes: &mut Mistakes) {
    check_seeds(layers, mistakes);
    if layers.text(LINK_KEY).is_some() {
        check_link_key(layers, mistakes);
    } else {
        check_tls(layers, mistakes);
    }
    check_timing(layers, mistakes);
    check_packet(layers, mistakes);
}

/// The largest message, with its overhead, must fit a frame of the cluster link.
fn check_packet(layers: &Layers, mistakes: &mut Mistakes) {
    const MOST: u64 = FRAME_BYTES_MAX as u64 / 2;
    let key = "mqtt.packet_bytes_max";
    let several = layers.list("cluster.seeds").is_some_and(|seeds| seeds.len() > 1);
    if let Some(packet) = layers.number(key).filter(|packet| several && *packet > MOST) {
        let text = format!(
            "{packet} bytes is more than {MOST}, the largest message that nodes can send to each other"
        );
        mistakes.add(layers.origin(key), key, text);
    }
}

fn check_seeds(layers: &Layers, mistakes: &mut Mistakes) {
    let seeds = layers.list("cluster.seeds").unwrap_or_default();
    let mut wrong = |key: &str, text: String| mistakes.add(layers.origin(key), key, text);
    for (at, seed) in seeds.iter().enumerate() {
        if !is_host_and_port(seed) {
            let lacks_port = is_host_and_port(&format!("{seed}:1")) && layers.text(LINK_KEY).is_none();
            let advice =
                if lacks_port { "; add the port, or set --link-key-file, with which it is 7883" } else { "" };
            wrong("cluster.seeds", format!("`{seed}` is not HOST:PORT{advice}"));
        } else if seeds[..at].contains(seed) {
            wrong("cluster.seeds", format!("{seed} is named twice"));
        }
    }
    if seeds.len() > SEEDS_MAX {
        wrong("cluster.seeds", format!("{} seeds are too many; the maximum is {SEEDS_MAX}", seeds.len()));
    }
    if let Some(advertise) = layers.text("cluster.advertise")
        && !is_host_and_port(advertise)
    {
        wrong("cluster.advertise", format!("`{advertise}` is not HOST:PORT"));
    }
}

/// Whether a text is a host name or address and a port other than 0. IPv6 addresses need brackets.
pub(super) fn is_host_and_port(text: &str) -> bool {
    let Some((host, port)) = text.rsplit_once(':') else { return false };
    let name = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_');
    let known = text.parse::<SocketAddr>().is_ok() || (!host.is_empty() && host.chars().all(name));
    known && port.bytes().all(|byte| byte.is_ascii_digit()) && port.parse::<u16>().is_ok_and(|port| port > 0)
}

/// `None` also if the key itself was given, which no later error may repeat as a path.
fn link_key_file(layers: &Layers) -> Option<&str> {
    layers.text(LINK_KEY).filter(|path| !path.to_ascii_lowercase().contains(link_key::PREFIX))
}

fn check_link_key(layers: &Layers, mistakes: &mut Mistakes) {
    let mut wrong = |text: String| mistakes.add(layers.origin(LINK_KEY), LINK_KEY, text);
    if link_key_file(layers).is_none() {
        wrong("is the key itself; give the path of a file that holds it".to_owned());
    }
    if let Some(other) = TLS.into_iter().find(|key| layers.text(key).is_some()) {
        wrong(format!("cannot be set together with {other}; use either a link key or node certificates"));
    }
}

/// Without certificates a node uses a generated key that only its own machine has, so all addresses must be on loopback.
fn check_tls(layers: &Layers, mistakes: &mut Mistakes) {
    let (set, unset): (Vec<&str>, Vec<&str>) = TLS.into_iter().partition(|key| layers.text(key).is_some());
    if let Some(first) = set.first() {
        for key in unset {
            mistakes.add(
                layers.origin(first),
                key,
                format!("is missing, but {first} is set; TLS between nodes needs ca, cert and key"),
            );
        }
        return;
    }
    let open = |text: &str| text.parse::<SocketAddr>().ok().filter(|address| !address.ip().is_loopback());
    let mut wrong = |key: &str, address: SocketAddr| {
        let text = format!(
            "{address} is not a loopback address, so the link between nodes needs a key or certificates; set --link-key-file \
             (`holdfast cert key` creates it), or [cluster.tls] (`holdfast cert new` creates them)"
        );
        mistakes.add(layers.origin(key), key, text);
    };
    if let Some(own) = layers.address("listeners.cluster").filter(|own| !own.ip().is_loopback()) {
        wrong("listeners.cluster", own);
    }
    if let Some(address) = layers.text("cluster.advertise").and_then(open) {
        wrong("cluster.advertise", address);
    }
    let seeds = layers.list("cluster.seeds").unwrap_or_default();
    if let Some(address) = seeds.iter().find_map(|seed| open(seed)) {
        wrong("cluster.seeds", address);
    }
}

/// A heartbeat must come before an election, and an election must be over before a lease.
fn check_timing(layers: &Layers, mistakes: &mut Mistakes) {
    let Some(cluster) = finish(layers) else { return };
    let given = |keys: [&'static str; 2]| {
        let blamed = keys.into_iter().find(|key| layers.origin(key) != Origin::Default);
        let key = blamed.unwrap_or(keys[0]);
        (layers.origin(key), key)
    };
    let mut wrong = |keys: [&'static str; 2], text: String| {
        let (origin, key) = given(keys);
        mistakes.add(origin, key, text);
    };
    let (heartbeat, election) = cluster.ticks();
    if election.is_empty() {
        let keys = ["cluster.election_timeout_max", "cluster.election_timeout_min"];
        wrong(keys, format!("{} is less than {}", keys[0], keys[1]));
    }
    if *election.start() <= heartbeat {
        let keys = ["cluster.election_timeout_min", "cluster.heartbeat"];
        let text = format!(
            "{} must be more ticks (cluster.tick) than {}, or elections start while the leader is alive",
            keys[0], keys[1]
        );
        wrong(keys, text);
    }
    if cluster.lease < 2 * cluster.election_timeout_max {
        let keys = ["cluster.lease", "cluster.election_timeout_max"];
        wrong(
            keys,
            format!(
                "{} must be at least twice {}, or a lease can expire during an election",
                keys[0], keys[1]
            ),
        );
    }
}
