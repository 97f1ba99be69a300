//! History that stays beyond the limits of retention, and what keeps it.

/// Bytes of a name in a report, which goes to all nodes every second.
const NAME_BYTES_MAX: usize = 256;

/// The part of a name that a report has.
pub fn reported_name(name: &str) -> &str {
    &name[..name.floor_char_boundary(NAME_BYTES_MAX)]
}

/// Whether a name in a report is certainly the whole name.
pub fn is_whole_name(reported: &str) -> bool {
    reported.len() + char::MAX.len_utf8() <= NAME_BYTES_MAX
}

/// Why a log is not cut further.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum KeeperKind {
    /// A reader that a node of another release reports.
    Unknown = 0,
    /// A client may just be subscribing to the newest messages.
    Recent = 1,
    /// The leader lacks the report of a session group.
    Reports = 2,
    /// A backup, seek, reset or commit has asked for it.
    Hold = 3,
    /// A durable session replays it.
    Replay = 4,
    /// An integration has still to read it.
    Integration = 5,
    /// A Kafka consumer group has still to read it.
    ConsumerGroup = 6,
    /// It lies between owed messages, which no round of cleaning has copied yet.
    Cleaning = 7,
}

/// What keeps a log from being cut.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, prost::Message)]
pub struct Keeper {
    /// Its kind.
    #[prost(enumeration = "KeeperKind", tag = "1")]
    pub kind: i32,
    /// The client id, or the name of the integration or group. Empty for the other kinds.
    #[prost(string, tag = "2")]
    pub name: String,
}

impl Keeper {
    /// A keeper without a name.
    pub fn of(kind: KeeperKind) -> Self {
        Self::named(kind, "")
    }

    /// A reader with its name.
    pub fn named(kind: KeeperKind, name: &str) -> Self {
        Self { kind: kind.into(), name: reported_name(name).to_owned() }
    }

    /// Whether every busy cluster has it, and what it keeps is bounded.
    pub fn is_routine(&self) -> bool {
        matches!(self.kind(), KeeperKind::Recent | KeeperKind::Cleaning)
    }

    /// The keeper as the object of a sentence.
    pub fn description(&self) -> String {
        let name = &self.name;
        match self.kind() {
            KeeperKind::Unknown => "a reader on a node of another release".to_owned(),
            KeeperKind::Recent => "clients that may just be subscribing (cluster.lease)".to_owned(),
            KeeperKind::Reports => "new leaders that wait for the session groups".to_owned(),
            KeeperKind::Hold => "a backup, seek or reset".to_owned(),
            KeeperKind::Replay => format!("the replay of {name}"),
            KeeperKind::Integration => format!("integration {name}"),
            KeeperKind::ConsumerGroup => format!("consumer group {name}"),
            KeeperKind::Cleaning => "owed messages that are not copied yet".to_owned(),
        }
    }
}

/// The history of one partition that the limits want deleted, and that stays.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct KeptHistory {
    /// What keeps its oldest part.
    #[prost(message, required, tag = "1")]
    pub keeper: Keeper,
    /// Its size.
    #[prost(uint64, tag = "2")]
    pub bytes: u64,
    /// Group time since which the partition has had a keeper that is no routine, ms. `None`: this one is routine.
    #[prost(uint64, optional, tag = "3")]
    pub since: Option<u64>,
}
