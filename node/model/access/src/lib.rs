//! Access control: which clients may publish and subscribe to which topics. All functions are pure: files are given as
//! text.
//!
//! A client authenticates as a [`Principal`]. A [`Role`] is a list of rules for it. A [`Policy`] is everything that is
//! configured or stored, as of one time; a change makes a new one. A connection holds a [`SecurityContext`]: who its client is,
//! and the rules for it. Only a context authorizes a delivery, so no message is encoded for a client without the check.

pub mod logins;
pub mod hosts;
mod explain;
mod succession;
mod context;
mod files;
mod policy;
mod listener;
mod acl;
mod principal;
mod stored;
mod provider;
mod credential;
mod stored_role;
mod role_document;
pub mod first_match;
mod ordered;
mod mount_point;
mod session_id;
mod subject;
mod blocks;
mod refusal_cause;
mod document;
mod template;
mod placeholders;
mod quotas;
mod role;
mod patterns;
mod pattern_cover;
mod action;
mod password;
mod foreign_hash;
mod hash_text;

pub use acl::Acl;
pub use action::{Action, Actions, ActionsName};
pub use blocks::{Block, BlockFault, BlockKind, Blocks, ClientNames};
pub use context::{AccessRefusal, AuthorizedDelivery, Grant, SecurityContext, authorize};
pub use credential::{Credential, CredentialId, FoundCredential, ScramKeys};
pub use document::StoredDocument;
pub use explain::{ExplainFault, Explanation, explain};
pub use files::{
    AclLine, AclScope, FileFault, acl_lines, parse_acl_file, parse_password_file, password_lines,
};
pub use hash_text::HashFault;
pub use listener::{AnonymousClients, ListenerAccess, ListenerRules, PASSWORD_FILE, Users};
pub use mount_point::{MountFault, MountPoint};
pub use ordered::PacketFlags;
pub use password::{PasswordHash, generate_password};
pub use patterns::{PatternFault, Patterns};
pub use placeholders::has_placeholder;
pub use policy::{Admission, Behavior, FileAccess, Policy};
pub use principal::{CredentialProof, Principal, Proof, Rights};
pub use provider::PublicPart;
pub use provider::{
    BasicSettings, CertificateRuleDocument, CertificateSettings, ClientCertificate, ClusterSecret,
    Connection, CredentialKind, Identity, KeySet, Mechanism, Method, OnError, Provider, ProviderAnswer,
    ProviderDocument, ProviderFault, Reason, RuleVersion, ScramExchange, ScramFault, ScramSettings, Secrets,
    Service, ServiceSettings, Shown, TokenPlace, TokenSettings, Tokens, check_secret_name, is_jwt,
    is_private_key, mark_named_claims, name_implied_claims,
};
pub use provider::{DEFAULT_PROVIDER, Database, DatabaseUrl, is_claim_verified, is_self_asserted, parse_jwk};
pub use quotas::{Quotas, subscription_bytes};
pub use refusal_cause::{RefusalCause, RefusalCode};
pub use role::{Role, Rule, Verdict};
pub use role_document::{
    KafkaGroups, Partial, PatternsDocument, RoleDocument, RoleFault, RoleRefused3x, RuleDocument,
};
pub use session_id::{ClientIds, SessionIdTemplate};
pub use stored::{ANONYMOUS_ROLE, Stored};
pub use stored_role::StoredRole;
pub use subject::{Subject, SubjectUser};
pub use succession::{OwnerRoles, Succession};
pub use template::{Names, Template, UnusableName};

#[cfg(test)]
mod tests;
