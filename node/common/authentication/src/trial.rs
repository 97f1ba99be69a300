//! Asks a provider that need not be stored about a client that does not connect.

use std::sync::Arc;

use holdfast_node_access::{Method, Names, Provider, ProviderAnswer, Shown};
use holdfast_node_channel::ServiceQuestion;

use crate::service::Http;

/// The answer of a provider for tokens, a service or a database. It blocks. `now` is in ms since 1970.
pub fn try_provider(provider: Provider, client: Shown<'_>, now: u64) -> ProviderAnswer {
    match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => tokio::task::LocalSet::new().block_on(&runtime, ask(Arc::new(provider), client, now)),
        Err(error) => ProviderAnswer::Unavailable(error.to_string().into()),
    }
}

async fn ask(provider: Arc<Provider>, client: Shown<'_>, now: u64) -> ProviderAnswer {
    let (http, Shown { client_id, user, password, common_name }) = (Http::default(), client);
    let body = match provider.method() {
        Method::Token(tokens) => {
            return match (http.read_keys(&provider).await, tokens.find(user, password)) {
                (Err(error), _) => {
                    ProviderAnswer::Unavailable(format!("cannot read the key set: {error}").into())
                }
                (_, None) => ProviderAnswer::Skipped("the client has sent no token".into()),
                (_, Some(token)) => tokens.verify(token, Names { user, client_id, common_name }, now),
            };
        }
        Method::Unusable(reason) => return ProviderAnswer::Unavailable(reason.clone()),
        Method::Service(service) => service.body(client).unwrap_or_default(),
        _ => Vec::new(),
    };
    let question =
        ServiceQuestion { provider, client_id: client_id.into(), user: user.map(Into::into), body };
    match http.ask(question).await {
        ProviderAnswer::Unverified(Some((identity, hash)))
            if password.is_some_and(|password| hash.verify(password)) =>
        {
            ProviderAnswer::Success(identity)
        }
        ProviderAnswer::Unverified(Some(_)) => {
            ProviderAnswer::Skipped("the password does not match the hash in its row".into())
        }
        ProviderAnswer::Unverified(None) => ProviderAnswer::Skipped("the query returns no row".into()),
        answer => answer,
    }
}
