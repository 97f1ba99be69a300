//! The login at a Kafka broker: PLAIN (RFC 4616) and SCRAM (RFC 5802, RFC 7677).

use std::num::NonZeroU32;
use std::ops::RangeInclusive;

use aws_lc_rs::constant_time::verify_slices_are_equal;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use holdfast_node_access::Mechanism;
use holdfast_node_integration::failure::Failure;
use holdfast_node_integration::kafka::sasl::SaslLogin;
use kafka_protocol::messages::{SaslAuthenticateRequest, SaslHandshakeRequest};

use super::connection::Connection;
use super::errors::check_code;
use crate::outbound::Outbound;

/// The iteration counts that Kafka allows. Fewer weaken the proof, and more would hold up other integrations.
const ITERATIONS: RangeInclusive<u32> = 4_096..=16_384;

/// Logs in on a new connection.
pub(super) async fn log_in(
    login: &SaslLogin,
    connection: &mut Connection,
    outbound: &Outbound,
) -> Result<(), Failure> {
    let (password, name) = (outbound.secret(&login.password)?, login.scram.map_or("PLAIN", Mechanism::name));
    let answer = connection.call(&SaslHandshakeRequest::default().with_mechanism(name.into())).await?;
    check_code(answer.error_code, name)?;
    let Some(mechanism) = login.scram else {
        let message = [b"\0", login.user.as_bytes(), b"\0", password.expose()].concat();
        return authenticate(connection, message.into()).await.map(drop);
    };
    let mut nonce = [0; 24];
    getrandom::fill(&mut nonce).map_err(|error| Failure::unavailable(format!("no random bytes: {error}")))?;
    let client = ScramClient::new(mechanism, &login.user, BASE64_STANDARD.encode(nonce));
    let challenge = authenticate(connection, format!("n,,{}", client.first_bare).into()).await?;
    let proof = client.prove(&challenge, password.expose()).ok_or_else(|| {
        Failure::misconfigured(format!("the SCRAM challenge of {} is invalid", connection.server))
    })?;
    let last = authenticate(connection, proof.message.into()).await?;
    let verifier = last.split(|byte| *byte == b',').next().unwrap_or_default();
    verify_slices_are_equal(verifier, proof.verifier.as_bytes()).map_err(|_| {
        Failure::misconfigured(format!("{} did not prove that it knows the password", connection.server))
    })
}

async fn authenticate(connection: &mut Connection, message: Bytes) -> Result<Bytes, Failure> {
    let answer = connection.call(&SaslAuthenticateRequest::default().with_auth_bytes(message)).await?;
    check_code(answer.error_code, "the login").map(|()| answer.auth_bytes)
}

/// The client's side of a SCRAM exchange.
struct ScramClient {
    mechanism: Mechanism,
    nonce: String,
    /// `client-first-message-bare`.
    first_bare: String,
}

struct ScramProof {
    /// `client-final-message`.
    message: String,
    /// The answer of a server that knows the password.
    verifier: String,
}

impl ScramClient {
    fn new(mechanism: Mechanism, user: &str, nonce: String) -> Self {
        let user = user.replace('=', "=3D").replace(',', "=2C");
        Self { mechanism, first_bare: format!("n={user},r={nonce}"), nonce }
    }

    /// Answers `server-first-message`. `None`: it is invalid.
    fn prove(&self, challenge: &[u8], password: &[u8]) -> Option<ScramProof> {
        let (mechanism, challenge) = (self.mechanism, std::str::from_utf8(challenge).ok()?);
        let mut attributes = challenge.split(',');
        let nonce = attributes.next()?.strip_prefix("r=").filter(|nonce| nonce.starts_with(&self.nonce))?;
        let salt = BASE64_STANDARD.decode(attributes.next()?.strip_prefix("s=")?).ok()?;
        let iterations =
            attributes.next()?.strip_prefix("i=")?.parse().ok().filter(|n| ITERATIONS.contains(n))?;
        let salted = mechanism.salted(password, &salt, NonZeroU32::new(iterations)?);
        let without_proof = format!("c=biws,r={nonce}");
        let signed = format!("{},{challenge},{without_proof}", self.first_bare);
        let key = mechanism.hmac(&salted, b"Client Key");
        let signature = mechanism.hmac(mechanism.hash(key.as_ref()).as_ref(), signed.as_bytes());
        let proof: Vec<u8> = key.as_ref().iter().zip(signature.as_ref()).map(|(a, b)| a ^ b).collect();
        let verifier = mechanism.hmac(mechanism.hmac(&salted, b"Server Key").as_ref(), signed.as_bytes());
        Some(ScramProof {
            message: format!("{without_proof},p={}", BASE64_STANDARD.encode(proof)),
            verifier: format!("v={}", BASE64_STANDARD.encode(verifier)),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_scram_client_follows_the_example_of_rfc_7677() {
        let client = ScramClient::new(Mechanism::Sha256, "user", "rOprNGfwEbeRWgbNEkqO".to_owned());
        let challenge =
            "r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096";
        let proof = client.prove(challenge.as_bytes(), b"pencil").unwrap();
        assert!(proof.message.ends_with(",p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ="));
        assert_eq!(proof.verifier, "v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=");
        for (good, bad) in [("r=rO", "r=xO"), ("4096", "1"), ("4096", "4000000000")] {
            assert!(client.prove(challenge.replace(good, bad).as_bytes(), b"pencil").is_none(), "{bad}");
        }
    }
}
