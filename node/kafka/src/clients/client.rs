//! The client of one connection: who it is, and what it may read.

use std::cell::{Cell, OnceCell, RefCell};
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;

use holdfast_node_access::logins::{ProviderReason, RefusedClient};
use holdfast_node_access::{
    ClientCertificate, ClientNames, Grant, Policy, Principal, RefusalCause, RefusalCode, SecurityContext,
};
use holdfast_node_base::limits::Rates;
use holdfast_node_channel::ConnectionKey;
use holdfast_node_channel::kafka::Endpoint;
use holdfast_node_channel::planned_access::{ConnectedClient, CountClosed, HarmedConnections};
use holdfast_node_channel::view::View;
use tokio::sync::Notify;

use crate::context::Context;
use crate::groups::Caller;
use crate::wire::ErrorCode;

/// A Kafka listener of this node.
#[derive(Clone, Debug, Default)]
pub struct ListenerConfig {
    /// Its number among all listeners.
    pub number: u16,
    /// Name and advertised address.
    pub endpoint: Endpoint,
    /// Its own limit of clients.
    pub connections_max: Option<usize>,
}

#[derive(Default)]
pub(super) enum Access {
    #[default]
    Unknown,
    /// Without a context the node has no rules.
    Admitted(Option<Box<SecurityContext>>),
    /// The connection has to close.
    Ended,
}

pub(crate) struct Client {
    pub(super) context: Rc<Context>,
    pub(super) key: ConnectionKey,
    pub(crate) listener: Rc<ListenerConfig>,
    boot: u64,
    pub(crate) address: Cell<IpAddr>,
    /// The first `client.id`.
    pub(crate) id: OnceCell<Arc<str>>,
    pub(crate) certificate: OnceCell<Arc<ClientCertificate>>,
    pub(super) access: RefCell<Access>,
    /// Is told when its access has ended.
    pub(crate) ended: Notify,
}

impl Client {
    pub(super) fn new(context: Rc<Context>, listener: Rc<ListenerConfig>, address: IpAddr) -> Self {
        let (key, boot) = (ConnectionKey::from_number(context.new_token()), context.boot.get());
        let (id, certificate, access, ended) = Default::default();
        Self { context, key, listener, boot, address: address.into(), id, certificate, access, ended }
    }

    pub(crate) fn id(&self) -> Arc<str> {
        self.id.get().cloned().unwrap_or_default()
    }

    pub(crate) fn policy(&self) -> Option<Arc<Policy>> {
        self.context
            .config
            .log
            .shared
            .policy()
            .map(|policy| Arc::clone(policy.of_listener(self.listener.number.into())))
    }

    pub(crate) fn is_admitted(&self) -> bool {
        matches!(*self.access.borrow(), Access::Admitted(_))
    }

    pub(super) fn end(&self) {
        self.access.replace(Access::Ended);
        self.ended.notify_one();
    }

    pub(super) fn is_blocked(&self, policy: &Policy, user: Option<&str>) -> bool {
        self.block(policy, user).is_some()
    }

    /// The block that refuses it under this name.
    pub(super) fn block(&self, policy: &Policy, user: Option<&str>) -> Option<RefusalCause> {
        let names = ClientNames { client_id: &self.id(), user, address: self.address.get() };
        policy.blocks().refusal(names, self.context.date())
    }

    /// Gives it the rights of a principal.
    pub(super) fn admit(&self, policy: &Arc<Policy>, principal: Principal) -> Result<(), ProviderReason> {
        let expires_at = principal
            .expires_at
            .into_iter()
            .chain(self.certificate.get().map(|shown| shown.expires_at))
            .min();
        let rights = SecurityContext::new(
            policy,
            Principal { expires_at, address: Some(self.address.get()), ..principal },
        )
        .map_err(|refusal| ProviderReason::failure("roles", refusal.code(), refusal.to_string()))?;
        self.check_rights(policy, &rights)?;
        self.access.replace(Access::Admitted(Some(rights.into())));
        Ok(())
    }

    fn check_rights(&self, policy: &Policy, rights: &SecurityContext) -> Result<(), ProviderReason> {
        let by_roles = |code, reason| Err(ProviderReason::failure("roles", code, reason));
        if rights.mount_point().is_some() {
            by_roles(RefusalCode::RoleMismatch, "a user with a mount point cannot use a Kafka listener")
        } else if let Some(block) = self.block(policy, rights.principal().user.as_deref()) {
            Err(ProviderReason::blocked(block))
        } else if rights.principal().expires_at.is_some_and(|end| self.context.date() >= end) {
            by_roles(RefusalCode::AccessWithdrawn, "its token or certificate has expired")
        } else {
            Ok(())
        }
    }

    /// Follows the policy in force, the time and the lease. Returns whether the connection may stay.
    pub(crate) fn refresh(&self) -> bool {
        let policy = self.policy();
        let has_no_rules = matches!(*self.access.borrow(), Access::Admitted(None));
        let stays = self.context.serves(self.boot)
            && match policy {
                Some(policy) if has_no_rules => self.admit(&policy, Principal::anonymous(self.id())).is_ok(),
                policy => match (&mut *self.access.borrow_mut(), policy) {
                    (Access::Admitted(Some(rights)), Some(policy)) => {
                        rights.update(&policy).is_ok() && self.check_rights(&policy, rights).is_ok()
                    }
                    (access, _) => !matches!(access, Access::Ended),
                },
            };
        if !stays {
            self.end();
        }
        stays
    }

    /// Adds it to `harmed` if a change of access would close it, or take away a view that it may read.
    pub(super) fn count_harmed(&self, question: &CountClosed, harmed: &mut HarmedConnections) {
        let views = self.context.views.borrow();
        let readable = views.values().filter(|view| self.refusal(view).is_none());
        let filters = readable.flat_map(|view| &view.document.topics).map(|filter| (filter.as_str(), true));
        self.with_rights(|rights| {
            let user = rights.and_then(|rights| rights.principal().user.as_deref());
            let client = ConnectedClient {
                rights,
                client_id: &self.id(),
                listener: self.listener.number.into(),
                is_blocked: self.is_blocked(&question.policy, user),
            };
            question.count(client, filters, harmed);
        });
    }

    /// `None`: it is not admitted.
    fn with_rights<T>(&self, decide: impl FnOnce(Option<&SecurityContext>) -> T) -> Option<T> {
        if let Access::Admitted(rights) = &*self.access.borrow() {
            Some(decide(rights.as_deref()))
        } else {
            None
        }
    }

    /// A partial right is not enough: its group would commit past messages that this member may not see.
    fn may_subscribe(&self, filter: &str) -> bool {
        let is_full = |rights: &SecurityContext| {
            rights.may_subscribe(filter, true) == Grant::Full
                && rights.allows_subscription(filter, Some(filter), 1)
        };
        self.with_rights(|rights| rights.is_none_or(is_full)) == Some(true)
    }

    /// Why it may not read a view.
    pub(crate) fn refusal(&self, view: &View) -> Option<&'static str> {
        let is_open = || {
            self.address.get().is_loopback() && self.policy().is_none_or(|policy| !policy.controls_access())
        };
        match self.with_rights(|rights| view.names_reader(rights)).flatten() {
            None if !is_open() => Some(
                "has no `readers`, so only loopback clients can read it, and only while access control is off",
            ),
            Some(false) => Some("does not name this client in `readers`"),
            _ if !view.document.topics.iter().all(|filter| self.may_subscribe(filter)) => {
                Some("has a topic filter that this client may not fully subscribe to")
            }
            _ => None,
        }
    }

    /// A view that it may read. Only a client that may read all topics learns that a name is unknown.
    pub(crate) fn view(&self, name: &str) -> Result<Arc<View>, ErrorCode> {
        match self.context.view(name) {
            Some(view) if self.refusal(&view).is_none() => Ok(view),
            None if self.may_subscribe("#") => Err(ErrorCode::UnknownTopicOrPartition),
            _ => Err(ErrorCode::TopicAuthorizationFailed),
        }
    }

    /// The client for a coordinator. It needs the right to some view, unless it only reads and may read all groups.
    pub(crate) fn caller(&self, only_reads: bool) -> Result<Caller, ErrorCode> {
        let caller = self.with_rights(|rights| Caller {
            // All anonymous clients are one user, whatever rules their listeners have.
            subject: Some(
                rights
                    .filter(|rights| !rights.principal().subject().is_empty())
                    .map(SecurityContext::subject)
                    .unwrap_or_default(),
            ),
            user: rights.and_then(|rights| rights.principal().user.as_deref()).map(str::to_owned),
            reads_all_groups: rights.is_some_and(SecurityContext::reads_kafka_groups),
        });
        let has_view = || self.context.views.borrow().values().any(|view| self.refusal(view).is_none());
        caller
            .filter(|caller| only_reads && caller.reads_all_groups || has_view())
            .ok_or(ErrorCode::GroupAuthorizationFailed)
    }

    /// Its limit `messages_out`.
    pub(crate) fn rates(&self) -> Rates {
        let of_roles =
            self.with_rights(|rights| rights.map(SecurityContext::limits)).flatten().unwrap_or_default();
        self.context
            .config
            .log
            .shared
            .limits()
            .get()
            .of_client(&of_roles, Some(&self.listener.endpoint.name))
            .messages_out
            .unwrap_or_default()
    }

    /// Tells operators why a request is refused.
    pub(crate) fn report(&self, cause: impl Into<RefusalCause>, reason: impl Into<String>) {
        let user =
            self.with_rights(|rights| rights?.principal().user.as_deref().map(str::to_owned)).flatten();
        self.report_as(user, vec![ProviderReason::failure("kafka", cause, reason)]);
    }

    pub(super) fn report_as(&self, user: Option<String>, reasons: Vec<ProviderReason>) {
        let client = RefusedClient { client_id: self.id().to_string(), user, address: self.address.get() };
        self.context.config.log.shared.logins.report(
            &self.listener.endpoint.name,
            client,
            reasons,
            self.context.group_time(),
        );
    }
}
