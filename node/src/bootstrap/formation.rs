//! Membership: the identity of the data directory, and the founding or joining of a cluster.

use std::fs::File;
use std::net::UdpSocket;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use holdfast_cluster::founding::{
    DirectoryState, Driver, FoundingConfig, FoundingOutcome, JoinClient, JoinRequest, Notice, Now, SeedCheck,
    Setup,
};
use holdfast_cluster::link::{
    self, CERTIFICATES_CHECK, CertFiles, Certificates, Link, LinkConfig, LinkError, LocalNode, Net, Peer,
    PeerFigures,
};
use holdfast_cluster::rollback::refusal;
use holdfast_cluster::{ClusterRecord, FORMAT, Identity, Member, next_start_number};
use holdfast_log::NodeId;
use holdfast_node_api::answer::Reason;
use holdfast_node_base::clock::{Clock, apart};
use holdfast_node_channel::query::Query;
use holdfast_node_channel::{Mailbox, Request};
use holdfast_node_config::Config;
use holdfast_node_hub::NonMemberAnswer;
use tokio::sync::watch;

use super::own_address::{self, HeldLink};
use super::{NodeError, link_certificates};

/// Interval between two steps of a node that waits for others.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Time that a node waits after an error, so that its last messages reach the others.
const FLUSH_TIME: Duration = Duration::from_secs(2);
/// Warning of a node that has run alone, and has a single seed now.
const ONE_SEED_ADVICE: &str = "this node has the data of a cluster of its own, so it does not join its seed. To join, stop it and \
    run `holdfast set-aside`. To let others join it, list all nodes as seeds";

/// Membership of a node, and its connection to the others.
pub(super) struct Membership {
    pub(super) identity: Identity,
    /// Nodes that the data directory names; none on a single node.
    pub(super) members: Vec<Member>,
    /// Whether the node joined an existing cluster.
    pub(super) joined: bool,
    pub(super) net: Box<dyn Net + Send>,
    pub(super) answer: NonMemberAnswer,
    /// Address of the cluster link, as other nodes reach it.
    pub(super) advertised: String,
    pub(super) link: Option<Arc<Link>>,
    /// Keeps `holdfast set-aside` out of the data directory until the store has its own lock.
    _directory_lock: Option<File>,
}

impl Membership {
    /// The link, if it waits for a check of this node's address.
    pub(super) fn held_link(&self, config: &Config) -> Option<HeldLink> {
        let link = self.link.clone().filter(|_| config.cluster.seeds.is_empty())?;
        Some(HeldLink { link, identity: self.identity.clone() })
    }

    /// Warns of settings that count only at the founding, if the cluster has others.
    fn check_founding_settings(&self, config: &Config) {
        let Identity { partitions, session_groups, .. } = self.identity;
        let sealed: usize = self.identity.sealed.iter().map(|one| one.ends.len()).sum();
        let partitions = u32::from(partitions) - sealed as u32;
        let is_expected = config
            .settings
            .iter()
            .any(|one| one.key == "nodes_expected" && one.source != holdfast_node_config::Source::Default);
        if is_expected && (config.partitions > partitions || config.session_groups > session_groups.into()) {
            tracing::warn!(
                partitions,
                session_groups,
                "nodes_expected has no effect: the cluster has fewer groups; `holdfast reshape` adds some"
            );
        }
        let (set, founded) = (config.routing_rules.texts(), &self.identity.routing_rules);
        if !set.is_empty() && set != founded.as_slice() {
            tracing::warn!(
                "routing_rules has no effect: the cluster has {founded:?}; `holdfast reshape` changes them"
            );
        }
    }
}

/// The link as a network. It is shared with the check for foreign clusters.
struct SharedLink(Arc<Link>);

// A method with a default would silently hide that of the link.
#[deny(clippy::missing_trait_methods)]
impl Net for SharedLink {
    fn send(&mut self, to: NodeId, lane: link::Lane, frame: &link::Frame) -> Result<(), link::SendError> {
        self.0.queue(to, lane, frame)
    }

    fn flush(&mut self) {
        self.0.flush_queued();
    }

    fn busy_time(&self) -> Option<Duration> {
        self.0.busy_time()
    }

    fn take(&mut self, out: &mut Vec<link::Incoming>) {
        self.0.take(out);
    }

    fn set_peers(&mut self, peers: Vec<Peer>) {
        self.0.set_peers(peers);
    }

    fn checks_lineage(&self, node: NodeId) -> bool {
        self.0.checks_lineage(node)
    }

    fn set_protocol_min(&mut self, version: u32) {
        self.0.set_protocol_min(version);
    }

    fn moved_to(&self) -> Option<String> {
        self.0.moved_to()
    }

    fn bulk_senders(&self) -> Vec<NodeId> {
        self.0.bulk_senders()
    }

    fn trust(&self) -> link::TrustReport {
        self.0.trust()
    }

    fn figures(&self) -> Vec<PeerFigures> {
        self.0.figures()
    }
}

/// Context of a node that founds or joins a cluster.
pub(super) struct FormationContext<'a> {
    pub(super) config: &'a Config,
    pub(super) clock: &'a Arc<dyn Clock>,
    pub(super) inbox: &'a Arc<Mailbox<Request>>,
    pub(super) stopping: &'a AtomicBool,
    /// Gets the nodes of other clusters that share the name of a seed.
    pub(super) other_clusters: watch::Sender<link::OtherClusters>,
}

impl FormationContext<'_> {
    /// Reads the identity of the data directory. If there are several nodes, founds the cluster or joins it.
    ///
    /// # Errors
    /// [`NodeError`] if the directory belongs to another node, the link cannot be opened, the founders disagree, or
    /// the node is stopped. The caller ends the process.
    pub(super) fn join_or_found(&self, socket: UdpSocket, seed: u64) -> Result<Membership, NodeError> {
        let dir = &self.config.data_dir;
        crate::layout_1::convert_at_start(dir, self.config.replicas)?;
        let _directory_lock = crate::set_aside::lock_for_start(dir)?;
        let membership = Membership { _directory_lock, ..self.read_or_form(socket, seed)? };
        membership.check_founding_settings(self.config);
        Ok(membership)
    }

    fn read_or_form(&self, socket: UdpSocket, seed: u64) -> Result<Membership, NodeError> {
        let config = self.config;
        let address =
            socket.local_addr().map_or_else(|_| config.listeners.cluster.to_string(), |at| at.to_string());
        if let Some(key @ Certificates::Key(_)) = link_certificates::configured(config) {
            // A node without seeds opens no link, and should not keep a wrong file until it gets some.
            key.check().map_err(LinkError::Tls)?;
        }
        crate::recover::restore_if_backup(&config.data_dir)?;
        let start = DirectoryState::read(&config.data_dir)?;
        let of_many = match &start {
            DirectoryState::Founded(record) => {
                let node_id = config.node_id.map(std::num::NonZero::get);
                record.identity.check_node(&config.data_dir, node_id)?;
                Identity::check_log(&config.data_dir)?;
                if let Some(reason) = refusal::read(&config.data_dir, &record.identity)? {
                    return Err(NodeError::Refused { path: config.data_dir.clone(), reason });
                }
                if !record.is_open_to_others() && config.cluster.seeds.len() > 1 {
                    return self.open_to_others(record.clone(), socket, address, seed);
                }
                if !record.is_open_to_others() && !config.cluster.seeds.is_empty() {
                    tracing::warn!("{ONE_SEED_ADVICE}");
                }
                !record.members.is_empty()
            }
            DirectoryState::Blank { .. } | DirectoryState::Promised(_) => !config.cluster.seeds.is_empty(),
        };
        if !of_many {
            drop(socket);
            return self.single_node(start, address);
        }
        let link = Arc::new(self.open_link(socket, &start, &address, seed)?);
        self.found_or_join(start, link, address, seed)
    }

    /// Makes a cluster of one the start of a larger one: its node has been started with seeds, and the others join it.
    fn open_to_others(
        &self,
        record: ClusterRecord,
        socket: UdpSocket,
        address: String,
        seed: u64,
    ) -> Result<Membership, NodeError> {
        let (config, dir) = (self.config, &self.config.data_dir);
        let uuid = record.identity.node_uuid.clone();
        let start = DirectoryState::Founded(record.clone());
        // The link gets its identity after the check: until then this node may ask the nodes of any cluster.
        let blank = DirectoryState::Blank { uuid };
        let link = Arc::new(self.open_link(socket, &blank, &address, seed)?);
        let driver = Driver::new(self.setup(&start, seed)?, start, dir.clone())?;
        let mut check =
            SeedCheck::new(driver, config.cluster.seeds.clone(), config.cluster.advertise.clone());
        let state =
            format!("is looking for its own address among the seeds {}", config.cluster.seeds.join(", "));
        tracing::info!("this node belongs to a cluster of one, which others can join now; it {state}");
        let mut requests = Vec::new();
        let own = loop {
            let checked = check.step(&link, now(&**self.clock));
            match checked {
                Ok(Some(own)) => break own,
                Ok(None) => self.pass_time(&link, &mut requests, &state)?,
                Err(other) if other.cluster_id == record.identity.cluster_id => {
                    return Err(NodeError::CopyOfSingleNode { path: dir.clone(), seed: other.seed });
                }
                Err(source) => return Err(NodeError::Alone { path: dir.clone(), source }),
            }
        };
        let record = record.open_to_others(dir, own)?;
        self.found_or_join(DirectoryState::Founded(record), link, address, seed)
    }

    fn single_node(&self, start: DirectoryState, advertised: String) -> Result<Membership, NodeError> {
        let config = self.config;
        let identity = match start {
            DirectoryState::Founded(record) => record.identity,
            DirectoryState::Blank { uuid }
            | DirectoryState::Promised(holdfast_cluster::founding::Promise { node_uuid: uuid, .. }) => {
                let identity = Identity {
                    format: FORMAT,
                    cluster_id: Identity::new_uuid(),
                    node_id: config.node_id.map_or(1, std::num::NonZero::get),
                    node_uuid: uuid,
                    partitions: u16::try_from(config.partitions).expect("checked by config"),
                    session_groups: u16::try_from(config.session_groups).expect("checked by config"),
                    routing_rules: config.routing_rules.texts().to_vec(),
                    former_cluster_ids: Vec::new(),
                    lost_nodes: Vec::new(),
                    sealed: Vec::new(),
                };
                identity.create(&config.data_dir)?;
                identity
            }
        };
        Ok(Membership {
            identity,
            members: Vec::new(),
            joined: false,
            net: Box::new(link::SingleNodeNet),
            answer: Box::new(|_| None),
            advertised,
            link: None,
            _directory_lock: None,
        })
    }

    fn files(&self) -> Option<CertFiles> {
        if let Some(Certificates::Files(files)) = link_certificates::configured(self.config) {
            Some(files)
        } else {
            None
        }
    }

    /// The numbers with which this node may join: those of its certificate, unless one is configured.
    fn spare_numbers(&self) -> Result<Vec<u64>, NodeError> {
        let Some(files) = self.files().filter(|_| self.config.node_id.is_none()) else {
            return Ok(Vec::new());
        };
        Ok(files.nodes().map_err(LinkError::Tls)?.into_iter().map(NodeId::get).collect())
    }

    /// The number that this node requests: the configured one, or the lowest of its certificate. Certificate,
    /// configuration and data directory must agree, because the other nodes check the certificate.
    fn number(&self, start: &DirectoryState) -> Result<Option<u64>, NodeError> {
        let given = self.config.node_id.map(std::num::NonZero::get);
        let Some(files) = self.files() else { return Ok(given) };
        let named: Vec<u64> = files.nodes().map_err(LinkError::Tls)?.into_iter().map(NodeId::get).collect();
        let known =
            if let DirectoryState::Founded(record) = start { Some(record.identity.node_id) } else { given };
        let ran_alone = matches!(start, DirectoryState::Founded(record) if !record.is_open_to_others());
        match (known, &*named) {
            (Some(node), named) if named.contains(&node) => Ok(given),
            (None, [_, ..]) => Ok(named.iter().min().copied()),
            (Some(node), [_, ..]) if ran_alone => {
                Err(NodeError::RanAlone { path: self.config.data_dir.clone(), node, certificate: files.cert })
            }
            (node, named) => Err(NodeError::Certificate {
                path: files.cert,
                names: named.iter().map(|node| format!(" {node}")).collect(),
                node: node.map_or_else(|| "unset".to_owned(), |node| node.to_string()),
            }),
        }
    }

    fn open_link(
        &self,
        socket: UdpSocket,
        start: &DirectoryState,
        address: &str,
        seed: u64,
    ) -> Result<Link, NodeError> {
        let config = self.config;
        let certificates = link_certificates::configured_or_generated(config)?;
        let (identity, node_uuid) = match start {
            DirectoryState::Founded(record) => {
                let identity = &record.identity;
                let node = NodeId::new(identity.node_id);
                (Some((identity.cluster_id.clone(), node)), identity.node_uuid.clone())
            }
            DirectoryState::Blank { uuid } => (None, uuid.clone()),
            DirectoryState::Promised(promise) => (None, promise.node_uuid.clone()),
        };
        let local_node = LocalNode {
            // Without seeds `HeldLink::release` sets it.
            identity: identity.filter(|_| !config.cluster.seeds.is_empty()),
            node_uuid,
            start_number: next_start_number(&config.data_dir, self.clock.wall())?,
            address: config.cluster.advertise.clone().unwrap_or_else(|| address.to_owned()),
            // The hub raises it when it has read the feature level.
            protocol_min: link::PROTOCOLS.0,
        };
        let settings =
            LinkConfig { socket, certificates, certificates_check: CERTIFICATES_CHECK, local_node, seed };
        let inbox = Arc::clone(self.inbox);
        Ok(Link::open(settings, Arc::new(move || inbox.wake_reader()))?)
    }

    /// What this node tells other founders.
    fn setup(&self, start: &DirectoryState, seed: u64) -> Result<Setup, NodeError> {
        let config = self.config;
        let number = |number: u32| u16::try_from(number).expect("checked by config");
        let (partitions, groups) = (number(config.partitions), number(config.session_groups));
        let seeds = config.cluster.seeds.clone();
        Ok(Setup {
            config: FoundingConfig {
                routing_rules: config.routing_rules.texts().to_vec(),
                ..FoundingConfig::new(seeds, partitions, groups, number(config.replicas))
            },
            node_id: self.number(start)?,
            nonce: Identity::new_uuid(),
            entropy: (u128::from(seed) << 64) | u128::from(super::seed()),
        })
    }

    fn found_or_join(
        &self,
        start: DirectoryState,
        link: Arc<Link>,
        address: String,
        seed: u64,
    ) -> Result<Membership, NodeError> {
        let config = self.config;
        let setup = self.setup(&start, seed)?;
        let number_wanted = setup.node_id;
        let known = if let DirectoryState::Founded(record) = &start { Some(record.clone()) } else { None };
        let mut driver = Driver::new(setup.clone(), start, config.data_dir.clone())?;
        let record = match known {
            Some(record) => record,
            None => match self.wait_for_founding(&mut driver, &link)? {
                FoundingOutcome::Founded(record) => record,
                FoundingOutcome::Joining { through, cluster_id, uuid } => {
                    let own = own_address::find_for_join(config, &link)?;
                    let request = JoinRequest::new(uuid, number_wanted, own);
                    let record = self.wait_to_join(&link, (cluster_id, &through), request)?;
                    // This node answers other joining nodes from now on: it may be their only seed.
                    driver =
                        Driver::new(setup, DirectoryState::Founded(record.clone()), config.data_dir.clone())?;
                    record
                }
            },
        };
        let advertised = self.connect_members(&record, &link).unwrap_or(address);
        let clock = Arc::clone(self.clock);
        Ok(Membership {
            identity: record.identity,
            members: record.members,
            joined: record.joined,
            net: Box::new(SharedLink(Arc::clone(&link))),
            answer: Box::new(move |question| driver.answer(now(&*clock), &question)),
            advertised,
            link: Some(link),
            _directory_lock: None,
        })
    }

    /// Gives the link its peers. Returns the address of this node, if one is known.
    fn connect_members(&self, record: &ClusterRecord, link: &Link) -> Option<String> {
        let seeds = &self.config.cluster.seeds;
        let found = own_address::find(self.config, record, link);
        match &found {
            Some(address) => link.advertise(address.clone()),
            None if seeds.is_empty() => {}
            None => tracing::warn!("no seed leads to this node; set its address in cluster.advertise"),
        }
        if self.config.cluster.advertise.is_none() {
            link.follow_own_address();
        }
        link.set_peers(others(record));
        if !seeds.is_empty() {
            link.identify(record.identity.cluster_id.clone(), NodeId::new(record.identity.node_id));
            link.search_at(seeds.clone());
            link.watch_seeds(seeds.clone(), self.other_clusters.clone());
        }
        found.or_else(|| Some(record.own_member().address).filter(|listed| !listed.is_empty()))
    }

    /// Waits until the cluster is founded. Meanwhile the admin API reports the state.
    fn wait_for_founding(&self, driver: &mut Driver, link: &Link) -> Result<FoundingOutcome, NodeError> {
        let mut state = "the cluster has not formed yet".to_owned();
        let (mut requests, mut notices) = (Vec::new(), Vec::new());
        loop {
            match driver.step(link, now(&**self.clock), &mut notices) {
                Ok(Some(formed)) => return Ok(formed),
                Ok(None) => {}
                Err(error) => {
                    std::thread::park_timeout(FLUSH_TIME);
                    return Err(error.into());
                }
            }
            for notice in notices.drain(..) {
                match notice {
                    Notice::Waiting(waiting) => {
                        state = waiting.to_string();
                        tracing::info!("founding: {state}");
                    }
                    Notice::Skewed(seed, ahead_ms) => {
                        tracing::warn!("founding: {}", skew_text(&seed, ahead_ms))
                    }
                }
            }
            self.pass_time(link, &mut requests, &state)?;
        }
    }

    /// Requests to join an existing cluster, and waits until it accepts.
    fn wait_to_join(
        &self,
        link: &Link,
        (cluster_id, through): (String, &str),
        request: JoinRequest,
    ) -> Result<ClusterRecord, NodeError> {
        let (mut state, mut requests) = (format!("joins cluster {cluster_id}"), Vec::new());
        tracing::info!(cluster_id, through, "a seed belongs to a cluster; this node requests to join it");
        let seeds = self.config.cluster.seeds.clone();
        let dir = self.config.data_dir.clone();
        let mut client = JoinClient::new(cluster_id, request, seeds, through, dir)?
            .with_spare_numbers(self.spare_numbers()?);
        loop {
            let now = now(&**self.clock).ms;
            let record = client.step(link, now, &mut |text| {
                tracing::info!("{text}");
                state = text;
            })?;
            if let Some(record) = record {
                tracing::info!(node = record.identity.node_id, "this node belongs to the cluster");
                return Ok(record);
            }
            self.pass_time(link, &mut requests, &state)?;
        }
    }

    /// Waits for a moment, and answers queries for the readiness of the node.
    fn pass_time(&self, link: &Link, requests: &mut Vec<Request>, state: &str) -> Result<(), NodeError> {
        if self.stopping.load(Ordering::Acquire) {
            return Err(NodeError::Stopped);
        }
        self.inbox.wait(POLL_INTERVAL, requests);
        for request in requests.drain(..) {
            if let Request::Query(Query::Ready { reply }) = request {
                let fault = link.trust().fault.map(|fault| format!("{fault}; ")).unwrap_or_default();
                // The receiver may have given up.
                let _ = reply.send(vec![Reason { code: "founding".into(), detail: fault + state }]);
            }
        }
        Ok(())
    }
}

/// Warning about the clock of another node. It does no harm, but should be corrected.
fn skew_text(seed: &str, ahead_ms: i64) -> String {
    let apart = apart(ahead_ms.unsigned_abs());
    let side = if ahead_ms > 0 { "ahead of" } else { "behind" };
    format!("the clock of {seed} is {apart} {side} that of this node; synchronize both with NTP")
}

/// The other members, in the form that the link needs.
fn others(record: &ClusterRecord) -> Vec<Peer> {
    let others = record.members.iter().filter(|other| other.node != record.identity.node_id);
    others.map(|other| Peer { node: NodeId::new(other.node), address: other.address.clone() }).collect()
}

fn now(clock: &dyn Clock) -> Now {
    let ms = u64::try_from(clock.monotonic().as_millis()).unwrap_or(u64::MAX);
    Now { ms, wall_ms: clock.wall() }
}

#[cfg(test)]
mod tests {
    use super::skew_text;

    #[test]
    fn a_clock_that_is_hours_off_is_reported_with_its_sign() {
        let text = skew_text("kelp-2:7883", 3 * 3_600_000 + 62_000);
        assert!(text.contains("kelp-2:7883 is 3h 01m 02s ahead of that of this node"), "{text}");
        assert!(skew_text("a:1", -90_000).contains("a:1 is 0h 01m 30s behind that of this node"));
    }
}
