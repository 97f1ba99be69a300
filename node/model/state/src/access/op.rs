//! Operations on the rows of access control, and the form in which rows are stored.

use super::AccessRow;

/// Kind of a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, prost::Enumeration)]
#[repr(i32)]
#[derive(serde::Serialize, serde::Deserialize)]
pub enum AccessKind {
    /// A setting of access control that the cluster keeps, by its name.
    Setting = 0,
    /// An authentication provider.
    Provider = 1,
    /// A role.
    Role = 2,
    /// A rule for client certificates.
    CertificateRule = 3,
    /// Clients that may not connect.
    Block = 4,
    /// An administrator.
    Administrator = 5,
    /// A token for programs that use the admin API.
    Token = 6,
    /// A login of the web page, by the hash of its cookie. The oldest one gives way to a new one.
    Login = 7,
    /// Data that authenticates a client. Only session groups have these rows.
    Credential = 8,
    /// An integration.
    Integration = 9,
    /// Topic Filters that Kafka consumers read as one topic.
    View = 10,
    /// The policy of the shared subscriptions with one Share Name.
    SharePolicy = 11,
    /// A rule for the messages of some topics.
    TopicRule = 12,
}

impl AccessKind {
    /// The kind as a byte of a key.
    pub(super) fn byte(self) -> u8 {
        u8::try_from(self as i32).expect("there are few kinds")
    }

    pub(super) fn of_byte(byte: u8) -> Option<Self> {
        Self::try_from(i32::from(byte)).ok()
    }

    /// Whether rows of this kind change how the messages of clients are treated.
    pub(super) fn concerns_clients(self) -> bool {
        matches!(
            self,
            Self::Setting
                | Self::Provider
                | Self::Role
                | Self::CertificateRule
                | Self::Block
                | Self::Integration
                | Self::View
                | Self::SharePolicy
                | Self::TopicRule
        )
    }

    /// Number of rows that a group keeps.
    pub fn rows_max(self) -> usize {
        match self {
            Self::Provider => 16,
            Self::Setting => 64,
            Self::Integration | Self::View => 128,
            Self::Role => 4_096,
            Self::TopicRule => 2_000,
            Self::CertificateRule | Self::Administrator | Self::Token | Self::Login | Self::SharePolicy => {
                1_000
            }
            Self::Block => 10_000,
            Self::Credential => usize::MAX,
        }
    }

    /// Whether a new row replaces the oldest one if there are [`AccessKind::rows_max`]. Otherwise it is refused.
    pub(super) fn replaces_oldest(self) -> bool {
        self == Self::Login
    }

    /// Bytes of a document of this kind, at most. The admin API checks it before it proposes an operation.
    pub fn document_bytes_max(self) -> usize {
        match self {
            Self::Provider => 16 * 1024,
            Self::Role => 64 * 1024,
            Self::Integration | Self::View => 32 * 1024,
            _ => 4 * 1024,
        }
    }
}

/// An operation: all changes are made, or none.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct AccessOp {
    /// The changes. Each concerns another row.
    #[prost(message, repeated, tag = "1")]
    pub changes: Vec<AccessChange>,
    /// Who asked for it. `None`: no audit record is written, except for credentials.
    #[prost(message, optional, tag = "2")]
    pub author: Option<Author>,
    /// Actions of the author that change no row. They only go into the audit record.
    #[prost(message, repeated, tag = "10")]
    pub actions: Vec<AuditedAction>,
    /// Whether the audit record names the changed fields. Entries from before feature level 18 lack it, and are replayed without.
    #[prost(bool, tag = "11")]
    pub audits_fields: bool,
}

/// An action of an operator that changes no row.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct AuditedAction {
    /// Kind of the action, as the API shows it.
    #[prost(string, tag = "1")]
    pub kind: String,
    /// Its object, such as a topic.
    #[prost(string, tag = "2")]
    pub name: String,
    /// The client that it concerns.
    #[prost(string, optional, tag = "3")]
    pub client_id: Option<String>,
}

impl AuditedAction {
    /// An action with the first 256 bytes of each name.
    pub fn new(kind: &str, name: &str, client_id: Option<&str>) -> Self {
        let short = |text: &str| text[..text.floor_char_boundary(256)].to_owned();
        Self { kind: kind.to_owned(), name: short(name), client_id: client_id.map(short) }
    }
}

/// A change of one row. Nodes send each other its JSON form to ask for the harm.
#[derive(Clone, PartialEq, Eq, prost::Message, serde::Serialize, serde::Deserialize)]
pub struct AccessChange {
    /// Kind of the row.
    #[prost(enumeration = "AccessKind", tag = "1")]
    pub kind: i32,
    /// Name of the row.
    #[prost(string, tag = "2")]
    pub name: String,
    /// The new JSON document; `None`: the row is deleted.
    #[prost(string, optional, tag = "3")]
    pub document: Option<String>,
    /// Version that the row must have; 0: it must not exist. `None`: it may have any.
    #[prost(uint64, optional, tag = "4")]
    #[serde(skip)]
    pub expected: Option<u64>,
}

/// Who asked for an operation.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Author {
    /// Name of the administrator or token; empty: nobody had to authenticate.
    #[prost(string, tag = "1")]
    pub name: String,
    /// Address from which the request came.
    #[prost(string, tag = "2")]
    pub address: String,
}

/// An applied operation without its documents, which may hold secrets.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct AuditRecord {
    /// Group time, ms.
    #[prost(uint64, tag = "1")]
    pub stamp: u64,
    /// Who asked for it.
    #[prost(message, optional, tag = "2")]
    pub author: Option<Author>,
    /// The changes.
    #[prost(message, repeated, tag = "3")]
    pub changes: Vec<AuditedChange>,
    /// The actions.
    #[prost(message, repeated, tag = "10")]
    pub actions: Vec<AuditedAction>,
}

/// A change of one row.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct AuditedChange {
    /// Kind of the row.
    #[prost(enumeration = "AccessKind", tag = "1")]
    pub kind: i32,
    /// Name of the row.
    #[prost(string, tag = "2")]
    pub name: String,
    /// Version before; `None`: it did not exist.
    #[prost(uint64, optional, tag = "3")]
    pub before: Option<u64>,
    /// Version after; `None`: it was deleted.
    #[prost(uint64, optional, tag = "4")]
    pub after: Option<u64>,
    /// The fields that differ, if the row existed before and after.
    #[prost(string, repeated, tag = "5")]
    pub fields: Vec<String>,
    /// The name of a token, whose row has only an id.
    #[prost(string, optional, tag = "6")]
    pub token_name: Option<String>,
}

/// A row on disk. Its key has kind and name.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(super) struct StoredRow {
    #[prost(uint64, tag = "1")]
    version: u64,
    #[prost(uint64, tag = "2")]
    created: u64,
    #[prost(uint64, tag = "3")]
    changed: u64,
    #[prost(string, tag = "4")]
    document: String,
}

impl From<&AccessRow> for StoredRow {
    fn from(row: &AccessRow) -> Self {
        let AccessRow { version, created, changed, document } = row;
        Self { version: *version, created: *created, changed: *changed, document: document.to_string() }
    }
}

impl From<StoredRow> for AccessRow {
    fn from(row: StoredRow) -> Self {
        let StoredRow { version, created, changed, document } = row;
        Self { version, created, changed, document: document.into() }
    }
}

impl AccessChange {
    /// A change of a row, whatever version it has.
    pub fn new(kind: AccessKind, name: impl Into<String>, document: Option<String>) -> Self {
        Self { kind: kind.into(), name: name.into(), document, expected: None }
    }

    /// The same, and the row must have this version; 0: it must not exist.
    pub fn expecting(self, version: Option<u64>) -> Self {
        Self { expected: version, ..self }
    }
}
