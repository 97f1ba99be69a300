//! SASL on a connection: PLAIN (RFC 4616) and SCRAM.

use holdfast_node_access::{Mechanism, RefusalCode, ScramExchange};
use holdfast_node_authentication::Login;

use crate::clients::{Client, Clients, Verdict};
use crate::wire::{Encoder, ErrorCode};

const PLAIN: &str = "PLAIN";

/// The token that a connection has to send next.
#[derive(Clone, Copy)]
pub(super) enum Expected {
    Plain,
    ScramFirst(Mechanism),
    ScramLast,
}

/// What a client shows without SASL.
pub(super) fn nameless(client: &Client) -> Login {
    Login {
        client_id: client.id(),
        user: None,
        password: None,
        certificate: client.certificate.get().cloned(),
        scram: None,
    }
}

/// Answers SaslHandshake. `None`: the mechanism is not offered.
pub(super) fn handshake(client: &Client, mechanism: &str, out: &mut Encoder) -> Option<Expected> {
    let scram = Mechanism::ALL
        .into_iter()
        .filter(|mechanism| client.policy().is_some_and(|policy| policy.offers(*mechanism)));
    let is_private = client.listener.endpoint.tls || client.address.get().is_loopback();
    let offered: Vec<_> = scram.map(Mechanism::name).chain(is_private.then_some(PLAIN)).collect();
    let expected = offered
        .contains(&mechanism)
        .then(|| Mechanism::named(mechanism).map_or(Expected::Plain, Expected::ScramFirst));
    if expected.is_none() && mechanism == PLAIN {
        client.report(RefusalCode::WrongListener, "PLAIN needs TLS or loopback (listeners.kafkas)");
    } else if expected.is_none() {
        client.report(RefusalCode::ProviderMissing, "no provider offers its SASL mechanism");
    }
    out.error(expected.is_none().then_some(ErrorCode::UnsupportedSaslMechanism))
        .array(offered, Encoder::string);
    expected
}

pub(super) async fn take_token(
    clients: &Clients,
    client: &Client,
    expected: Expected,
    token: &[u8],
) -> Verdict {
    let login = match expected {
        Expected::ScramLast => return clients.challenge_answered(client, token).await,
        Expected::ScramFirst(mechanism) => ScramExchange::begin(mechanism, token)
            .map(|scram| Login { scram: Some(scram.allowing_repeated_nonce()), ..nameless(client) }),
        Expected::Plain => plain(token).map(|(user, password)| Login {
            user: Some(user.into()),
            password: Some(password.into()),
            ..nameless(client)
        }),
    };
    let Some(login) =
        login.filter(|login| login.scram.as_ref().is_none_or(|scram| !scram.user().contains('\0')))
    else {
        client.report(
            RefusalCode::Protocol,
            "its SASL token is invalid, or has an authorization identity other than its user",
        );
        return Verdict::Refused;
    };
    clients.authenticate(client, login).await
}

fn plain(token: &[u8]) -> Option<(&str, &[u8])> {
    let mut parts = token.splitn(3, |byte| *byte == 0);
    let (acts_as, user, password) = (parts.next()?, parts.next()?, parts.next()?);
    (!user.is_empty() && (acts_as.is_empty() || acts_as == user))
        .then_some((str::from_utf8(user).ok()?, password))
}
