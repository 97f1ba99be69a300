//! Settings of simulated nodes, drawn from the seed. Limits are small, so that simulations reach them.

use std::sync::Arc;
use std::time::Duration;

use holdfast_chaos_net::seed::Seed;
use holdfast_cluster::{FORMAT, Identity, Member};
use holdfast_codec::Limits as PacketLimits;
use holdfast_node::bootstrap::{log_config, placement, storage_limits, worker_settings};
use holdfast_node_base::fault::Fault;
use holdfast_node_channel::read_thresholds::ReadThresholds;
use holdfast_node_config::{Config, Sources};
use holdfast_node_context::settings::Settings;
use holdfast_node_hub::{PlacementSettings, StorageLimits};
use holdfast_node_state::meta::ClusterKey;

use super::node_files::NodeFiles;

/// Time for which entries stay in memory. It is short, so that they expire within a run.
const TAIL_CACHE_AGE: Duration = Duration::from_secs(5);

/// Sets of routing rules. With some of them, filters of the scenario that have wildcards cover one partition.
pub(super) const ROUTING_RULES: [&[&str]; 6] =
    [&[], &[], &[], &["+"], &["kept", "plain/+", "will"], &["kept/+", "plain"]];

/// Added to the seed, to get another random stream for the tiny sizes.
const TINY_STREAM: u64 = 0x7469_6e79;

/// Time of a sync on a good disk.
const SYNC: Duration = Duration::from_micros(200);

/// Replicas of each group.
pub(super) const REPLICAS: usize = 3;

/// Times that no seed changes, for counts that are compared.
#[derive(Clone, Copy)]
pub(super) struct FixedTiming {
    pub(super) commit_interval: Duration,
    pub(super) sync: Duration,
}

/// Settings of a node, the same at each start.
#[derive(Clone)]
pub(super) struct NodeConfig {
    pub(super) identity: Identity,
    pub(super) key: ClusterKey,
    pub(super) log: holdfast_log::Config,
    pub(super) limits: StorageLimits,
    pub(super) settings: Arc<Settings>,
    pub(super) workers: u32,
    /// Sessions in a step of sweeps, broadcasts and walks. `None`: as in a real node, so all are in one.
    pub(super) step: Option<usize>,
    pub(super) fault: Option<Fault>,
    pub(super) ignore_local_replicas: bool,
    /// Members of the cluster; empty for a single node.
    pub(super) members: Vec<Member>,
    pub(super) lease: Duration,
    /// Whether the node joins the cluster of the others.
    pub(super) joins: bool,
    pub(super) placement: PlacementSettings,
    /// Whether the node has its Kafka service.
    pub(super) has_kafka: bool,
    /// Whether the few publishers stand for many that seldom send: none is urgent, and all nodes have the same commit interval.
    pub(super) is_fleet: bool,
    /// `None`: each start draws the commit interval, and each write its time.
    pub(super) timing: Option<FixedTiming>,
    /// `None`: those of a real node, which no simulation reaches.
    pub(super) read_thresholds: Option<ReadThresholds>,
    /// With them the node is whole: it has its admin API and its runner.
    pub(super) files: Option<NodeFiles>,
}

fn draw_worker_settings(seed: &mut Seed, fault: Option<Fault>) -> Settings {
    Settings {
        limits: PacketLimits::default(),
        connect_bytes_max: 65_536,
        allow_control_characters: false,
        connect_timeout_ms: 10_000,
        receive_maximum: 100,
        receive_maximum_strict: true,
        topic_alias_maximum: 4,
        topic_alias_out_max: 4,
        keep_alive_max: u16::MAX,
        session_expiry_max: u32::MAX - 1,
        inflight_max: [1, 3, 10, 100][seed.below(4) as usize],
        inflight_default: 0,
        queue_qos0_subscriptions: false,
        out_bytes_max: [1_024, 65_536][seed.below(2) as usize],
        queued_qos0_bytes_max: 16_384,
        large_outputs_bytes_max: usize::MAX,
        outputs_bytes_max: 1 << 20,
        shared_payload_bytes_min: 24,
        unfinished_bytes_max: usize::MAX,
        subscriptions_max: 100,
        subscribe_filters_max: 100,
        connections_max: usize::MAX,
        replay: true,
        retained_available: true,
        sparkplug_aware: true,
        delayed_publish: true,
        bridge_states: false,
        payload_bytes_max: usize::MAX,
        outstanding_bytes_max: [4_096, 1 << 20][seed.below(2) as usize],
        tail_bytes_max: 32 << 20,
        share_window: [1, 4, 64][seed.below(3) as usize],
        share_window_max: 16,
        // From a copy of the stream, so that it changes no other draw.
        share_dispatchers: [1, 1, 2, 4][seed.clone().below(4) as usize],
        shared_strategies: Default::default(),
        listeners: Vec::new(),
        refused_3x: Default::default(),
        events: Default::default(),
        fault,
    }
}

impl NodeConfig {
    pub(super) fn draw(seed: &mut Seed, fault: Option<Fault>, ignore_local_replicas: bool) -> NodeConfig {
        // Key and routing rules come from a copy of the seed's stream, so that they change no other draw.
        let mut key_seed = seed.clone();
        let mut key = [0; 32];
        key.chunks_mut(8).for_each(|part| part.copy_from_slice(&key_seed.bits().to_le_bytes()));
        let rules = ROUTING_RULES[key_seed.below(ROUTING_RULES.len() as u64) as usize];
        let identity = Identity {
            format: FORMAT,
            cluster_id: uuid(1),
            node_id: 1,
            node_uuid: uuid(2),
            partitions: 1 + seed.below(4) as u16,
            session_groups: 1 + seed.below(3) as u16,
            routing_rules: rules.iter().map(ToString::to_string).collect(),
            former_cluster_ids: Vec::new(),
            lost_nodes: Vec::new(),
            sealed: Vec::new(),
        };
        let log = holdfast_log::Config {
            tail_cache_bytes: [0, 4_096, 1 << 20][seed.below(3) as usize],
            tail_cache_age: TAIL_CACHE_AGE,
            mark_bytes: [512, 4_096][seed.below(2) as usize],
            state_flush_bytes: [2_048, 16_384, 1 << 20][seed.below(3) as usize],
            keep_entries: [0, 16, 1_024][seed.below(3) as usize],
            ..Default::default()
        };
        let limits = StorageLimits {
            age: Duration::from_secs([1, 5, 3_600][seed.below(3) as usize]),
            bytes: 1 << 30,
            node_bytes: None,
            hard_bytes: u64::MAX,
            store_bytes_max: 0,
            reserve_bytes: 1 << 20,
            low_percent: 80,
            drops_oldest: false,
            queues_qos0: false,
            retained_index_bytes: u64::MAX,
            retained_cache_bytes: [0, 1 << 20][key_seed.below(2) as usize],
        };
        let settings = draw_worker_settings(seed, fault);
        let workers = 1 + seed.below(3) as u32;
        let (members, lease) = (Vec::new(), Duration::from_secs(6));
        let (key, settings) = (ClusterKey::new(key), Arc::new(settings));
        NodeConfig {
            identity,
            key,
            log,
            limits,
            settings,
            workers,
            fault,
            ignore_local_replicas,
            members,
            lease,
            joins: false,
            has_kafka: false,
            is_fleet: false,
            timing: None,
            read_thresholds: None,
            files: None,
            step: [None, None, Some(1), Some(2)][key_seed.below(4) as usize],
            placement: PlacementSettings {
                zone: None,
                replace_after: Duration::from_secs(900),
                bytes_per_second: 80 << 20,
            },
        }
    }

    /// Gives three of four seeds tiny sizes where the others have those of a real node. It changes no other draw.
    pub(super) fn draw_tiny_sizes(&mut self, seed: u64) {
        let mut seed = Seed::new(seed ^ TINY_STREAM);
        if seed.below(4) == 0 {
            return;
        }
        let segment_bits = 2 + seed.below(4) as u8;
        self.read_thresholds = Some(ReadThresholds { segment_bits, ..ReadThresholds::tiny(seed.bits()) });
        let mut tiny_or = |usual: u64, tiny: [u64; 2]| [usual, tiny[0], tiny[1]][seed.below(3) as usize];
        let log = &mut self.log;
        log.message_bytes_max = tiny_or(log.message_bytes_max, [256, 2_048]);
        log.committed_bytes_max = tiny_or(log.committed_bytes_max, [256, 2_048]);
        log.chunk_bytes = tiny_or(log.chunk_bytes, [256, 2_048]);
        log.keep_bytes = tiny_or(log.keep_bytes, [1_024, 8_192]);
        let settings = Arc::get_mut(&mut self.settings).expect("no node has the settings yet");
        settings.tail_bytes_max = tiny_or(settings.tail_bytes_max, [2_048, 16_384]);
    }

    /// Takes the settings of workers and storage from a node that is started without any.
    pub(super) fn use_defaults(&mut self) {
        // A real node takes these two from its machine, which must not change a simulation.
        let of_machine =
            [("HOLDFAST_WORKERS", self.workers.to_string()), ("HOLDFAST_MEMORY_MAX", "4GiB".to_owned())];
        let environment = of_machine.map(|(name, value)| (name.to_owned(), value)).into();
        let config =
            Config::load(&Sources { environment, ..Sources::default() }).expect("the defaults are valid");
        self.settings = Arc::new(Settings { fault: self.fault, ..worker_settings(&config) });
        self.limits = storage_limits(&config);
    }

    /// Takes all settings but the shape from these files, as a real node does.
    pub(super) fn use_files(&mut self, files: NodeFiles) {
        let config = &files.config;
        self.settings = Arc::new(worker_settings(config));
        self.limits = storage_limits(config);
        self.log = log_config(config);
        self.placement = placement(config);
        self.lease = config.cluster.lease;
        self.workers = config.workers as u32;
        self.step = None;
        self.timing = Some(FixedTiming { commit_interval: config.storage.commit_interval, sync: SYNC });
        self.files = Some(files);
    }

    /// Takes the shape of a new cluster from its files.
    pub(super) fn use_shape_of_files(&mut self) {
        let config = &self.files.as_ref().expect("it has files").config;
        self.identity.partitions = config.partitions as u16;
        self.identity.session_groups = config.session_groups as u16;
        self.identity.routing_rules = config.routing_rules.texts().to_vec();
    }

    /// Settings of each node of a cluster that all of them found, with the lease and placement of this one.
    pub(super) fn of_founders(self, nodes: usize, seed: &mut Seed) -> Vec<NodeConfig> {
        let configs = self.clone().of_cluster(nodes, seed);
        let members = configs[nodes - 1].members.clone();
        let founder =
            |own: NodeConfig| NodeConfig { identity: own.identity, members: members.clone(), ..self.clone() };
        configs.into_iter().map(founder).collect()
    }

    /// Gives a publisher as much room as a real node does, so that it can fill the queues of a link.
    pub(super) fn allow_flood(&mut self) {
        let settings = Arc::get_mut(&mut self.settings).expect("no node has the settings yet");
        settings.receive_maximum = 1_000;
        settings.outstanding_bytes_max = 16 << 20;
    }

    /// Settings of each node of a cluster. With more nodes than replicas, up to two of them join later.
    pub(super) fn of_cluster(self, nodes: usize, seed: &mut Seed) -> Vec<NodeConfig> {
        let member =
            |node: u64| Member { node, uuid: uuid(1 + node), address: address_of(node), meta_replica: None };
        let members: Vec<Member> = (1..=nodes as u64).map(member).collect();
        let lease = Duration::from_millis([2_500, 4_000, 6_000][seed.below(3) as usize]);
        let (mut founders, mut zones, mut replace_after) = (nodes, 0, self.placement.replace_after);
        if nodes > REPLICAS {
            founders -= seed.below((nodes - REPLICAS + 1).min(3) as u64) as usize;
            zones = [0, 0, 2, 3][seed.below(4) as usize];
            replace_after = Duration::from_millis([0, 1_000, 900_000][seed.below(3) as usize]);
        }
        let build = |member: &Member| {
            let (node_id, node_uuid) = (member.node, member.uuid.clone());
            let identity = Identity { node_id, node_uuid, ..self.identity.clone() };
            let zone = node_id.checked_rem(zones).map(|zone| zone.to_string());
            let placement = PlacementSettings { zone, replace_after, ..self.placement.clone() };
            let members = members[..founders.max(node_id as usize)].to_vec();
            NodeConfig {
                identity,
                members,
                lease,
                joins: node_id as usize > founders,
                placement,
                ..self.clone()
            }
        };
        members.iter().map(build).collect()
    }
}

/// It is no name, so that no node asks a name server. Nothing is ever sent to it.
pub(super) fn address_of(node: u64) -> String {
    format!("127.0.0.{node}:7883")
}

fn uuid(number: u64) -> String {
    format!("00000000-0000-4000-8000-{number:012}")
}
