//! The client of a session, and what it may do.

use std::sync::Arc;

use holdfast_codec::PacketKind;
use holdfast_node_access::{
    AccessRefusal, AuthorizedDelivery, CredentialId, FoundCredential, Mechanism, MountFault, Policy,
    Principal, Quotas, RefusalCause, RefusalCode, SecurityContext, authorize,
};
use holdfast_node_base::limits::{ClientLimiter, ClientLimits, Limits};
use holdfast_node_base::metrics::Limited;
use holdfast_node_channel::delayed::Permissions;
use holdfast_node_channel::retained_usage::SharedUsage;
use holdfast_node_ingress::Permission;
use holdfast_node_integration::settings::KindSettings;

use super::{Feed, IntegrationClient, Subscription};

/// The client of a session.
#[derive(Debug)]
pub struct SessionClient {
    /// Whether it is another broker's bridge. It does not get its own messages back, and it sees the RETAIN flag.
    pub bridge: bool,
    /// Whether it gets the copies of QoS 0 messages from the log. Only integrations do.
    pub reads_copies: bool,
    /// Whether it collects messages, and so needs no repeat behind a late will. Bridges and republishing serve subscribers.
    pub(super) skips_repeats: bool,
    /// Whether it has set Request Problem Information to 0, so that acknowledgements get no Reason String.
    pub declines_reasons: bool,
    /// Whether its ACL file forbids all subscriptions of its durable session, which keeps its position meanwhile.
    pub is_forbidden: bool,
    /// Its rules. `None`: no access is configured, so it may do everything.
    access: Option<Box<SecurityContext>>,
    /// The mechanism by which it has authenticated and may do so again.
    mechanism: Option<Mechanism>,
    /// Its rate limits. `None`: it has none.
    pub limiter: Option<Box<ClientLimiter>>,
    /// Whether its next PUBLISH waits for the total of the cluster, or for the next turn after much work of topic rules.
    pub awaits_turn: bool,
    /// Whether messages to it wait for the total of the cluster.
    pub awaits_total: bool,
    /// What the hub says about its next PUBLISH.
    pub retained_check: RetainedCheck,
    /// The retained and delayed messages of its user. `None` until it publishes one under a quota.
    pub retained_usage: Option<SharedUsage>,
    /// Its Receive Maximum. MQTT 5.0, 3.1.2.11.3.
    pub receive_maximum: u16,
    /// Largest packet that it accepts, bytes.
    pub packet_max: u32,
    /// The integration that it is. Its rules are fixed for the connection, and it has no rate limits.
    pub integration: Option<Box<IntegrationClient>>,
}

/// A question to the hub, whether a PUBLISH may be retained.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RetainedCheck {
    /// There is none.
    #[default]
    None,
    /// The answer has not come yet.
    Asked,
    /// Only its copy, a birth certificate, would be retained.
    AskedForCopy,
    /// The hub has answered.
    Refuses {
        /// Whether the message may not be retained.
        message: bool,
        /// Whether its copy may not be retained.
        copy: bool,
    },
}

impl Default for SessionClient {
    fn default() -> Self {
        Self::new(false, None)
    }
}

impl SessionClient {
    /// A client that was accepted.
    pub fn new(bridge: bool, access: Option<Box<SecurityContext>>) -> Self {
        Self {
            bridge,
            reads_copies: false,
            skips_repeats: false,
            declines_reasons: false,
            is_forbidden: false,
            access,
            mechanism: None,
            limiter: None,
            awaits_turn: false,
            awaits_total: false,
            retained_check: RetainedCheck::None,
            retained_usage: None,
            receive_maximum: 0,
            packet_max: u32::MAX,
            integration: None,
        }
    }

    /// The same client, which has authenticated by this mechanism.
    pub fn with_mechanism(self, mechanism: Option<Mechanism>) -> Self {
        Self { mechanism, ..self }
    }

    /// The same client with this Receive Maximum.
    pub fn with_receive_maximum(self, receive_maximum: u16) -> Self {
        Self { receive_maximum, ..self }
    }

    /// The same client, which may be an integration.
    pub fn with_integration(self, integration: Option<Box<IntegrationClient>>) -> Self {
        let reads_copies = integration.as_ref().is_some_and(|own| own.assignment.settings.forwards_qos0);
        let skips_repeats = integration
            .as_ref()
            .is_some_and(|own| matches!(own.assignment.settings.kind, KindSettings::Target(_)));
        Self { integration, reads_copies, skips_repeats, ..self }
    }

    /// The rule that keeps it from publishing to a topic.
    pub fn publish_refusal(&self, topic: &str) -> String {
        self.access
            .as_ref()
            .map_or_else(|| "the topic is reserved".to_owned(), |access| access.publish_refusal(topic))
    }

    /// The cause that goes with [`SessionClient::publish_refusal`].
    pub fn publish_cause(&self, topic: &str) -> RefusalCause {
        let reserved = || RefusalCode::ReservedTopic.about("topic", topic);
        self.access.as_ref().map_or_else(reserved, |access| access.publish_cause(topic))
    }

    /// Its feed, if it is an integration without a socket.
    #[inline]
    pub fn feed(&mut self) -> Option<&mut Feed> {
        self.integration.as_mut()?.feed.as_mut()
    }

    /// The mechanism by which it may authenticate again.
    pub fn mechanism(&self) -> Option<Mechanism> {
        self.mechanism
    }

    /// Its lasting name; `None`: no access is configured.
    pub fn subject(&self) -> Option<String> {
        self.access.as_ref().map(|access| access.subject())
    }

    /// Whether it is the same user of the same source.
    pub fn is(&self, other: &Principal) -> bool {
        self.access.as_ref().is_some_and(|access| access.principal().subject() == other.subject())
    }

    /// The prefix of all its topics. An integration names whole topics.
    #[inline]
    pub fn mount_point(&self) -> Option<&str> {
        self.access.as_ref()?.mount_point().filter(|_| self.integration.is_none())
    }

    /// What a delayed message keeps of its permissions. `None`: it is an integration without a role.
    pub fn permissions(&self, client_id: &str) -> Option<Permissions> {
        match &self.access {
            Some(access) => Some(Permissions::of(access)),
            None => self.integration.is_none().then(|| Permissions::anonymous(client_id)),
        }
    }

    /// Its verified user name.
    pub fn user(&self) -> Option<&str> {
        self.access.as_ref()?.principal().user.as_deref()
    }

    /// The client id of its CONNECT; `None`: no access is configured.
    pub fn sent_client_id(&self) -> Option<&Arc<str>> {
        self.access.as_ref().map(|access| access.sent_client_id())
    }

    /// The value of `${client_id}` in its rules; `None`: no access is configured.
    pub fn client_id_in_rules(&self) -> Option<&Arc<str>> {
        self.access.as_ref().map(|access| &access.principal().client_id)
    }

    /// The Common Name of its certificate.
    pub fn common_name(&self) -> Option<&str> {
        self.access.as_ref()?.principal().common_name.as_deref()
    }

    /// The user name and the client id with which it has logged in. A stored credential with either may concern it.
    pub fn login_names(&self) -> impl Iterator<Item = &str> {
        let access = self.access.as_deref().filter(|access| access.principal().has_logged_in());
        let user = access.and_then(|access| access.principal().user.as_deref());
        user.into_iter().chain(access.map(|access| &**access.sent_client_id()))
    }

    /// Its rules for a new message.
    #[inline]
    pub fn permission(&mut self) -> Permission<'_> {
        self.access.as_deref_mut().map_or(Permission::Any, Permission::Cached)
    }

    /// Length of its mount point.
    pub fn mount_bytes(&self) -> u32 {
        self.mount_point().map_or(0, |prefix| prefix.len() as u32)
    }

    /// Whether it may publish to a topic.
    #[inline]
    pub fn may_publish(&mut self, topic: &str) -> bool {
        self.access.as_mut().is_none_or(|access| access.may_publish(topic))
    }

    /// Whether it may have a subscription. Of a subscription that is not shared a part may be forbidden, so each message is
    /// checked as well, by [`SessionClient::authorize`].
    pub fn may_subscribe(&self, subscription: &Subscription) -> bool {
        let share = subscription.is_shared().then_some(&*subscription.filter);
        self.access.as_ref().is_none_or(|access| {
            access.allows_subscription(subscription.plain(), share, subscription.qos().get())
        })
    }

    /// Date at which it must authenticate again, ms since 1970; `None`: never.
    pub fn expires_at(&self) -> Option<u64> {
        self.access.as_ref()?.principal().expires_at
    }

    /// Decides whether it may receive a message to a topic.
    #[inline]
    pub fn authorize(&self, topic: &str) -> Option<AuthorizedDelivery> {
        authorize(self.access.as_deref(), topic)
    }

    /// Its rate limits, from its roles, its `listener` and the node.
    pub fn limits(&self, limits: &Limits, listener: Option<&str>) -> ClientLimits {
        let roles = self.access.as_ref().map(|access| access.limits()).unwrap_or_default();
        limits.of_client(&roles, listener)
    }

    /// The limits for which it waits now.
    pub fn limited_by(&self) -> impl Iterator<Item = Limited> {
        let own = self.limiter.iter().flat_map(|limiter| limiter.awaited());
        own.chain(self.awaits_turn.then_some(Limited::ClusterIn))
            .chain(self.awaits_total.then_some(Limited::ClusterOut))
    }

    /// Follows the rate limits of its roles, of its `listener` and of the node. Returns whether it had or has any.
    pub fn follow_limits(&mut self, limits: &Limits, listener: Option<&str>, now: u64) -> bool {
        if self.integration.is_some() {
            return false;
        }
        let own = self.limits(limits, listener);
        let old = self.limiter.take();
        let had = old.is_some();
        self.limiter = ClientLimiter::follow(old, &own, limits.action.unwrap_or_default(), now);
        had || self.limiter.is_some()
    }

    /// Whether the packet that begins with this byte must wait for a rate limit.
    #[inline]
    pub fn defers(&self, first: u8) -> bool {
        (self.awaits_turn
            || matches!(self.retained_check, RetainedCheck::Asked | RetainedCheck::AskedForCopy))
            && PacketKind::from_first_byte(first) == Some(PacketKind::Publish)
            || self.limiter.as_ref().is_some_and(|limiter| limiter.defers(first))
    }

    /// Whether a rate limit refuses the packet that begins with this byte.
    pub fn refuses(&self, first: u8) -> bool {
        self.limiter.as_ref().is_some_and(|limiter| limiter.refuses(first))
    }

    /// The limit that refuses the packet that is being handled.
    #[inline]
    pub fn refused_by(&self) -> Option<Limited> {
        self.limiter.as_ref()?.refused_by()
    }

    /// Whether its rate limit allows another message to it now.
    #[inline]
    pub fn may_send(&mut self, now: u64) -> bool {
        self.limiter.as_mut().is_none_or(|limiter| limiter.may_send(now))
    }

    /// Counts a message to it.
    #[inline]
    pub fn message_sent(&mut self) {
        if let Some(limiter) = &mut self.limiter {
            limiter.sent();
        }
    }

    /// Follows a new policy from now on. A client that was let in before there was any is anonymous.
    ///
    /// # Errors
    /// [`AccessRefusal`]: the caller closes the connection at once.
    pub fn follow(&mut self, policy: &Arc<Policy>, client_id: &Arc<str>) -> Result<(), AccessRefusal> {
        if let Some(access) = &mut self.access {
            return access.update(policy);
        }
        let context = SecurityContext::new(policy, Principal::anonymous(Arc::clone(client_id)))?;
        if context.mount_point().is_some() {
            return Err(MountFault::Changed.into());
        }
        self.access = Some(Box::new(context));
        Ok(())
    }

    /// Its identity and rules; `None`: no access control is configured.
    pub fn security_context(&self) -> Option<&SecurityContext> {
        self.access.as_deref()
    }

    /// Whether its retained messages count for a quota.
    #[inline]
    pub fn counts_retained(&self) -> bool {
        self.retained_usage.is_some() && self.quotas().limits_retained()
    }

    /// Whether one of its roles has `refused_3x = "acknowledge"`.
    pub fn acknowledges_refused_3x(&self) -> bool {
        self.access.as_ref().is_some_and(|access| access.acknowledges_refused_3x())
    }

    /// The quotas of its roles.
    pub fn quotas(&self) -> Quotas {
        self.access
            .as_ref()
            .filter(|_| self.integration.is_none())
            .map(|access| access.quotas())
            .unwrap_or_default()
    }

    /// Follows a changed credential, if that concerns it.
    ///
    /// # Errors
    /// [`AccessRefusal`]: the caller closes the connection at once.
    pub fn follow_credential(
        &mut self,
        id: &CredentialId,
        now: Option<&FoundCredential>,
    ) -> Result<(), AccessRefusal> {
        self.access.as_mut().map_or(Ok(()), |access| access.follow_credential(id, now))
    }
}
