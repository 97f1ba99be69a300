//! Limits and timings of connections and sessions.

use holdfast_codec::Limits;
use holdfast_node_base::events::EventKinds;
use holdfast_node_base::fault::Fault;
use holdfast_node_base::refused_3x::Refused3x;
use holdfast_node_base::strategy::SharedStrategies;
use holdfast_node_channel::MemoryBudgets;
use holdfast_node_ingress::MessageLimits;

/// Settings of a worker.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Limits of packets.
    pub limits: Limits,
    /// Whether new topics, filters and properties may contain control characters and noncharacters.
    pub allow_control_characters: bool,
    /// Bytes of the CONNECT packet at most, so that unknown clients need little memory.
    pub connect_bytes_max: u32,
    /// Milliseconds from accept to a complete CONNECT.
    pub connect_timeout_ms: u64,
    /// Receive Maximum of the broker: unacknowledged QoS 1 and 2 publishes of a client at most.
    pub receive_maximum: u16,
    /// Whether a client that exceeds it is disconnected.
    pub receive_maximum_strict: bool,
    /// Topic Alias Maximum of the broker.
    pub topic_alias_maximum: u16,
    /// Topic aliases that the broker sets for one connection at most.
    pub topic_alias_out_max: u16,
    /// Largest Keep Alive, seconds; 0: any.
    pub keep_alive_max: u16,
    /// Largest Session Expiry Interval, seconds.
    pub session_expiry_max: u32,
    /// How shared subscriptions choose their members.
    pub shared_strategies: SharedStrategies,
    /// Messages of QoS 1 and 2 in flight to a client at most.
    pub inflight_max: u16,
    /// Stands in for the Receive Maximum of a client that states none; 0: its window adapts.
    pub inflight_default: u16,
    /// Whether the subscriptions at QoS 0 of a durable session get the messages that were published while it was offline.
    pub queue_qos0_subscriptions: bool,
    /// Bytes that wait for a socket before QoS 0 messages to it are queued and others wait in the log.
    pub out_bytes_max: usize,
    /// Bytes of queued QoS 0 messages of the node at most; 0: they are dropped at once.
    pub queued_qos0_bytes_max: usize,
    /// Bytes of the large payloads that the node is writing, from which on further ones wait.
    pub large_outputs_bytes_max: usize,
    /// Bytes of the node's other shared payloads and of its grown output buffers, at most.
    pub outputs_bytes_max: usize,
    /// Bytes of a message from which on it is not copied into `Conn::output`. The driver then has to use `Conn::next_output`.
    pub shared_payload_bytes_min: usize,
    /// Bytes of the unfinished large packets of a worker, about.
    pub unfinished_bytes_max: usize,
    /// Connected clients of the node at most.
    pub connections_max: usize,
    /// Whether retained messages are kept.
    pub retained_available: bool,
    /// Whether Sparkplug births get a retained copy.
    pub sparkplug_aware: bool,
    /// Whether `$delayed/SECONDS/TOPIC` delays a message.
    pub delayed_publish: bool,
    /// Whether a client may publish to `$SYS/broker/connection/ID/state` with its own id.
    pub bridge_states: bool,
    /// Messages of clients with a larger payload are dropped. Unit: bytes.
    pub payload_bytes_max: usize,
    /// Whether clients may ask for earlier messages.
    pub replay: bool,
    /// Subscriptions of a session at most.
    pub subscriptions_max: usize,
    /// Filters of one SUBSCRIBE that are granted at most.
    pub subscribe_filters_max: usize,
    /// Bytes of a worker's publishes that may be unsettled, however fast they are settled. Above this hard bound every PUBLISH waits.
    pub outstanding_bytes_max: usize,
    /// Bytes of the newest entries that a worker keeps, for sessions that lag a little.
    pub tail_bytes_max: u64,
    /// Messages of a shared subscription that one member may have at a time.
    pub share_window: u32,
    /// The number up to which that grows for a quick member; 0: it is fixed.
    pub share_window_max: u32,
    /// Dispatchers of a shared subscription whose policy names none. Only simulations have more than one.
    pub share_dispatchers: u32,
    /// Names of the listeners, by their numbers.
    pub listeners: Vec<String>,
    /// What happens to a client before MQTT 5.0 whose message is refused.
    pub refused_3x: Refused3x,
    /// Kinds of lifecycle events that are written also if no integration asks for them.
    pub events: EventKinds,
    /// Fault for tests.
    pub fault: Option<Fault>,
}

impl Settings {
    /// Follows a new memory limit.
    pub fn set_budgets(&mut self, budgets: &MemoryBudgets) {
        self.tail_bytes_max = budgets.worker_tail_bytes;
        self.queued_qos0_bytes_max = budgets.queued_qos0_bytes_max;
        self.large_outputs_bytes_max = budgets.large_outputs_bytes_max;
        self.outputs_bytes_max = budgets.outputs_bytes_max;
        self.unfinished_bytes_max = budgets.unfinished_bytes_max;
        self.outstanding_bytes_max = budgets.outstanding_bytes_max;
    }

    /// The limits that each message has to meet.
    #[inline]
    pub fn message_limits(&self) -> MessageLimits {
        let Self { limits: packet, payload_bytes_max, retained_available, allow_control_characters, .. } =
            *self;
        MessageLimits { packet, payload_bytes_max, retained_available, allow_control_characters }
    }
}

/// Values for tests. Those of a node come from its configuration.
impl Default for Settings {
    fn default() -> Self {
        Self {
            limits: Limits::default(),
            connect_bytes_max: 4_096,
            allow_control_characters: false,
            connect_timeout_ms: 10_000,
            receive_maximum: 100,
            receive_maximum_strict: true,
            topic_alias_maximum: 0,
            topic_alias_out_max: 0,
            keep_alive_max: 0,
            session_expiry_max: u32::MAX,
            shared_strategies: SharedStrategies::default(),
            inflight_max: u16::MAX,
            inflight_default: 0,
            queue_qos0_subscriptions: false,
            out_bytes_max: 1 << 20,
            queued_qos0_bytes_max: 0,
            large_outputs_bytes_max: usize::MAX,
            outputs_bytes_max: usize::MAX,
            shared_payload_bytes_min: usize::MAX,
            unfinished_bytes_max: usize::MAX,
            connections_max: 10,
            retained_available: true,
            sparkplug_aware: true,
            delayed_publish: true,
            bridge_states: false,
            payload_bytes_max: usize::MAX,
            replay: true,
            subscriptions_max: 10,
            subscribe_filters_max: 10,
            outstanding_bytes_max: 1 << 20,
            tail_bytes_max: 32 << 20,
            share_window: 64,
            share_window_max: 0,
            share_dispatchers: 1,
            listeners: Vec::new(),
            refused_3x: Refused3x::Auto,
            events: EventKinds::default(),
            fault: None,
        }
    }
}
