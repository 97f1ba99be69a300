//! The retry of a message that an entrance has refused. It passes the checks again, as they are now.

use std::collections::BTreeMap;
use std::sync::Arc;

use holdfast_node_access::{FoundCredential, SecurityContext};
use holdfast_node_base::cluster_time;
use holdfast_node_base::feature::Feature;
use holdfast_node_base::logged_message::LoggedMessage;
use holdfast_node_base::message::{LetterNote, LetterTime, Record};
use holdfast_node_base::topic::REFUSED_LETTERS;
use holdfast_node_channel::delayed::{Credentials, CurrentAccess, DelayedSender};
use holdfast_node_channel::shared_state::SharedState;
use holdfast_node_ingress::{self as ingress, Entrance, MessageLimits, Origin};
use holdfast_node_integration::refusal_letter::RefusedMessage;
use holdfast_node_integration::topic_rules::RuleApplier;
use holdfast_node_state::access::AccessKind;
use holdfast_node_state::partition::delayed::DelayHeader;

use crate::context::state::ApiState;
use crate::http::local_node::message_limits;
use crate::http::problem::Problem;

/// Senders whose permissions a retry remembers. Then it begins anew.
const SENDERS_MAX: usize = 1_024;

/// What the sender of a letter may publish now.
enum Rights {
    All,
    Of(Box<SecurityContext>),
    Nothing,
}

pub(super) struct Readmission {
    shared: Arc<SharedState>,
    limits: MessageLimits,
    rules: RuleApplier,
    /// By the stored forms of the senders.
    rights: BTreeMap<Vec<u8>, Rights>,
}

impl Readmission {
    pub(super) async fn new(api: &ApiState) -> Result<Self, Problem> {
        let shared = api.shared().await?;
        let limits = message_limits(&api.node.get()?.config);
        Ok(Self { limits, rules: shared.topic_rules.applier(), rights: BTreeMap::new(), shared })
    }

    /// The encoded record that publishes the message of a letter. `None`: it is still refused.
    pub(super) async fn encode(
        &mut self,
        api: &ApiState,
        letter: &LoggedMessage,
    ) -> Result<Option<Vec<u8>>, Problem> {
        let record = letter.record();
        let Some(message) = RefusedMessage::of(record) else { return Ok(None) };
        // A leader of the release before would let it replace a newer value.
        if message.retain && !self.shared.allows(Feature::LetterNotes) {
            return Ok(None);
        }
        let sender = match LetterNote::of(&record) {
            Some(LetterNote::Bounded { sender: [] }) => return Ok(None),
            Some(LetterNote::Bounded { sender }) => Some(sender),
            _ if record.topic.starts_with(REFUSED_LETTERS) => return Ok(None),
            _ => None,
        };
        if let Some(sender) = sender.filter(|sender| !self.rights.contains_key(*sender)) {
            if self.rights.len() == SENDERS_MAX {
                self.rights.clear();
            }
            self.rights.insert(sender.to_vec(), rights_of(api, &self.shared, sender).await?);
        }
        Ok(self.readmit(letter, &message, sender))
    }

    /// `stored_sender` is `None` for the letter of a topic rule, whose publisher had the permission when the message arrived.
    fn readmit(
        &mut self,
        letter: &LoggedMessage,
        message: &RefusedMessage<'_>,
        stored_sender: Option<&[u8]>,
    ) -> Option<Vec<u8>> {
        let origin = match stored_sender.map(|sender| &self.rights[sender]) {
            None => Origin::new(Entrance::Api, None),
            Some(Rights::All) => Origin::new(Entrance::Client, None),
            Some(Rights::Of(context)) => Origin::new(Entrance::Client, Some(&**context)),
            Some(Rights::Nothing) => return None,
        };
        let names = message.sender();
        let checked = ingress::check(&self.limits, origin, message.record()).ok()?;
        let record = *checked.admit(&mut self.rules, names, message.date).ok()?;
        let due = letter.stamp + u64::from(message.delay.unwrap_or(0)) * 1_000;
        let seconds_left = due.saturating_sub(cluster_time::group_time()).div_ceil(1_000);
        let (mut bytes, mut block) = (Vec::new(), Vec::new());
        if message.delay.is_some() && seconds_left > 0 {
            let of_names = || DelayedSender {
                client_id: names.client_id.map(str::to_owned),
                user: names.user.map(str::to_owned),
                common_name: names.common_name.map(str::to_owned),
                ..DelayedSender::default()
            };
            let header = DelayHeader {
                seconds: u32::try_from(seconds_left).ok()?,
                retain: record.retain,
                sender: stored_sender.map_or_else(|| of_names().to_bytes(), <[u8]>::to_vec),
                ..DelayHeader::default()
            };
            header.waiting_record(record, &mut block).encode(&mut bytes);
        } else if record.retain && !checked.is_silent() {
            // The leader of its partition takes RETAIN away if the topic has a newer value.
            let note = LetterNote::Retry(LetterTime { stamp: due, offset: letter.offset });
            Record { extension: note.encode(record.extension, &mut block), ..record }.encode(&mut bytes);
        } else {
            record.encode(&mut bytes);
        }
        Some(bytes)
    }
}

async fn rights_of(api: &ApiState, shared: &SharedState, stored: &[u8]) -> Result<Rights, Problem> {
    let Some(sender) = DelayedSender::from_bytes(stored) else { return Ok(Rights::Nothing) };
    let mut credentials = Credentials::new();
    if let Some(id) = sender.credential()
        && let Some(row) = api.row(AccessKind::Credential, &id.row_name()).await?
        && let Ok(credential) = serde_json::from_str(&row.document)
    {
        credentials.insert(
            id.row_name(),
            FoundCredential { id, version: row.version, created: row.created, credential },
        );
    }
    let has_token = match &sender.token_id {
        Some(id) => api.row(AccessKind::Token, id).await?.is_some(),
        None => false,
    };
    let policy = shared.policy();
    let access = CurrentAccess {
        policy,
        credentials: &credentials,
        has_token: &|_| has_token,
        date: cluster_time::date(),
    };
    Ok(match sender.context(&access) {
        Ok(Some(context)) => Rights::Of(Box::new(context)),
        Ok(None) if sender.permissions.is_none() => Rights::All,
        // Where this node does not know the rules, the first check stands.
        Ok(None) | Err(_) => Rights::Nothing,
    })
}
