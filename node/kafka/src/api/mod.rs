//! The protocol of one connection. It answers one request at a time, so answers keep the order of the requests.

mod operator;
mod consumer_groups;
mod fetch;
mod list_offsets;
mod metadata;
mod sasl;
mod broker;
mod budget;
mod gaps;

use std::net::IpAddr;
use std::rc::Rc;

use holdfast_node_access::RefusalCode;
use holdfast_node_base::metrics::kafka::count_error;

use crate::clients::{Client, ListenerConfig, Verdict};
use crate::wire::{Encoder, ErrorCode, Request, decode};
use consumer_groups::GroupClient;
use sasl::Expected;

pub(crate) use broker::Broker;
pub(crate) use operator::answer_query;

const CLIENT_ID_BYTES_MAX: usize = 1_024;
const REFUSED: &str = "not authorized; the broker's list of refusals shows the reason";

pub(crate) struct Connection {
    broker: Rc<Broker>,
    pub(crate) client: Rc<Client>,
    sasl: Option<Expected>,
    /// Whether tokens come without a header, as after version 0 of the handshake.
    has_bare_tokens: bool,
    /// Whether the last answer was a refusal, after which the connection closes.
    pub(crate) is_refused: bool,
    fetches: fetch::FetchState,
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.broker.clients.remove(&self.client);
    }
}

impl Connection {
    pub(crate) fn new(broker: Rc<Broker>, listener: Rc<ListenerConfig>, address: IpAddr) -> Self {
        Self {
            client: broker.clients.add(listener, address),
            broker,
            sasl: None,
            has_bare_tokens: false,
            is_refused: false,
            fetches: Default::default(),
        }
    }

    /// Admits a client that has sent a request and has not begun SASL, by its certificate or as anonymous.
    pub(crate) async fn admit(&self) -> bool {
        let client = &self.client;
        client.is_admitted()
            || self.sasl.is_none()
                && client.id.get().is_some()
                && client.refresh()
                && matches!(
                    self.broker.clients.authenticate(client, sasl::nameless(client)).await,
                    Verdict::Admitted(_)
                )
    }

    /// Reports why the connection closes.
    pub(crate) fn close_malformed<T>(&self, code: RefusalCode, reason: impl Into<String>) -> Option<T> {
        count_error("malformed");
        self.client.report(code, reason);
        None
    }

    /// The answer, behind its length, to a request without its length. `None`: the connection closes.
    pub(crate) async fn answer(&mut self, frame: &[u8]) -> Option<Vec<u8>> {
        if !self.client.refresh() {
            return None;
        }
        if self.has_bare_tokens && self.sasl.is_some() {
            let token = self.take_token(frame).await?.ok()?;
            return Some([&(token.len() as u32).to_be_bytes(), &*token].concat());
        }
        let (header, request) = match decode(frame) {
            Ok((header, _))
                if header.client_id.len() > CLIENT_ID_BYTES_MAX || header.client_id.contains('\0') =>
            {
                return self.close_malformed(
                    RefusalCode::Protocol,
                    format!("its client.id has U+0000, or more than {CLIENT_ID_BYTES_MAX} bytes"),
                );
            }
            Ok(decoded) => decoded,
            Err(malformed) => return self.close_malformed(RefusalCode::Protocol, malformed.to_string()),
        };
        self.client.id.get_or_init(|| header.client_id.into());
        let mut out = Encoder::new(header.correlation, header.version);
        self.dispatch(request, &mut out).await?;
        self.client.refresh().then(|| out.finish())
    }

    async fn dispatch(&mut self, request: Request, out: &mut Encoder) -> Option<()> {
        let (broker, client) = (&*self.broker, &*self.client);
        match request {
            Request::ApiVersions => metadata::api_versions(out),
            Request::SaslHandshake(_) if client.is_admitted() || self.sasl.is_some() => {
                out.error(Some(ErrorCode::IllegalSaslState)).empty_array();
                self.is_refused = true;
            }
            Request::SaslHandshake(mechanism) => {
                self.sasl = sasl::handshake(client, &mechanism, out);
                (self.has_bare_tokens, self.is_refused) = (out.version == 0, self.sasl.is_none());
            }
            Request::SaslAuthenticate(token) => {
                let result = self.take_token(&token).await?;
                self.is_refused = result.is_err();
                out.error(result.as_ref().err().copied()).nullable_string(self.is_refused.then_some(REFUSED));
                out.bytes(&result.unwrap_or_default()).since(1).i64(0); // session_lifetime_ms
            }
            _ if !self.admit().await => return None,
            Request::Metadata(names) => metadata::metadata(broker, client, names, out),
            Request::FindCoordinator(group) => metadata::find_coordinator(broker, client, group, out),
            Request::DescribeConfigs(resources) => metadata::describe_configs(client, resources, out),
            Request::InitProducerId { is_transactional } => {
                metadata::init_producer_id(client, is_transactional, out)
            }
            Request::Produce { acks, topics } => {
                client.report(RefusalCode::Protocol, metadata::READ_ONLY);
                // Without acknowledgements only the end of the connection tells the client.
                (acks != 0).then(|| metadata::refuse_produce(topics, out))?;
            }
            Request::Fetch(request) => fetch::fetch(broker, client, &mut self.fetches, request, out).await,
            Request::ListOffsets(topics) => list_offsets::list_offsets(broker, client, topics, out).await,
            Request::ListGroups => consumer_groups::list_groups(broker, client, out).await,
            Request::DescribeGroups(ids) => consumer_groups::describe_groups(broker, client, ids, out).await,
            Request::DeleteGroups(ids) => consumer_groups::delete_groups(broker, client, ids, out).await,
            Request::Group(id, request) => GroupClient { broker, client, id: &id }.answer(request, out).await,
        }
        Some(())
    }

    /// The token for the client. `None`: nobody can decide now.
    async fn take_token(&mut self, token: &[u8]) -> Option<Result<Vec<u8>, ErrorCode>> {
        let Some(expected) = self.sasl.take() else { return Some(Err(ErrorCode::IllegalSaslState)) };
        match sasl::take_token(&self.broker.clients, &self.client, expected, token).await {
            Verdict::Admitted(proof) => Some(Ok(proof)),
            Verdict::Challenge(message) => {
                self.sasl = Some(Expected::ScramLast);
                Some(Ok(message))
            }
            Verdict::Refused => Some(Err(ErrorCode::SaslAuthenticationFailed)),
            Verdict::Unavailable => None,
        }
    }
}
