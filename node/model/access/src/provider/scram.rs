//! SCRAM: a client shows that it knows its password without sending it, and the broker shows that it knows the client.
//! RFC 5802 and RFC 7677.
//!
//! ```text
//! client-first: n,,n=USER,r=NONCE          server-first: r=NONCES,s=SALT,i=ITERATIONS
//! client-final: c=biws,r=NONCES,p=PROOF    server-final: v=SIGNATURE
//! ```

use std::fmt;
use std::num::NonZeroU32;

use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::{digest, hmac, pbkdf2};
use base64::Engine;
use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::credential::ScramKeys;

/// Iterations for new keys. The client does this work with each CONNECT, so a small device must be able to.
const ITERATIONS: NonZeroU32 = NonZeroU32::new(10_000).expect("it is more than 0");
/// Iterations that imported keys may have.
const ITERATIONS_MAX: u32 = 10_000_000;
/// Random bytes of a salt and of a nonce.
const SALT_BYTES: usize = 16;
const NONCE_BYTES: usize = 18;

/// A SCRAM mechanism, which is the Authentication Method of MQTT.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub enum Mechanism {
    /// With SHA-256.
    #[serde(rename = "SCRAM-SHA-256")]
    Sha256,
    /// With SHA-512.
    #[serde(rename = "SCRAM-SHA-512")]
    Sha512,
}

impl Mechanism {
    /// All mechanisms.
    pub const ALL: [Self; 2] = [Self::Sha256, Self::Sha512];

    /// Name of the mechanism.
    pub fn name(self) -> &'static str {
        match self {
            Self::Sha256 => "SCRAM-SHA-256",
            Self::Sha512 => "SCRAM-SHA-512",
        }
    }

    /// The mechanism with this name.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|mechanism| mechanism.name() == name)
    }

    /// `H` of RFC 5802, 2.2.
    pub fn hash(self, data: &[u8]) -> digest::Digest {
        match self {
            Self::Sha256 => digest::digest(&digest::SHA256, data),
            Self::Sha512 => digest::digest(&digest::SHA512, data),
        }
    }

    /// `HMAC` of RFC 5802, 2.2.
    pub fn hmac(self, key: &[u8], data: &[u8]) -> hmac::Tag {
        let algorithm = match self {
            Self::Sha256 => hmac::HMAC_SHA256,
            Self::Sha512 => hmac::HMAC_SHA512,
        };
        hmac::sign(&hmac::Key::new(algorithm, key), data)
    }

    /// `SaltedPassword` of RFC 5802, 3.
    pub fn salted(self, password: &[u8], salt: &[u8], iterations: NonZeroU32) -> Vec<u8> {
        let (algorithm, length) = match self {
            Self::Sha256 => (pbkdf2::PBKDF2_HMAC_SHA256, 32),
            Self::Sha512 => (pbkdf2::PBKDF2_HMAC_SHA512, 64),
        };
        let mut out = vec![0; length];
        pbkdf2::derive(algorithm, iterations, salt, password, &mut out);
        out
    }
}

impl ScramKeys {
    /// Whether they are whole, and of a known mechanism.
    pub fn is_usable(&self) -> bool {
        Mechanism::named(&self.mechanism).and_then(|mechanism| Keys::of_credential(mechanism, self)).is_some()
    }

    /// Keys for a password.
    ///
    /// # Errors
    /// [`getrandom::Error`]: the system gives no random numbers.
    pub fn of_password(mechanism: Mechanism, password: &[u8]) -> Result<Self, getrandom::Error> {
        let mut salt = [0; SALT_BYTES];
        getrandom::fill(&mut salt)?;
        Ok(Self::derive(mechanism, password, &salt, ITERATIONS))
    }

    /// Keys with the same salt for the password after SASLprep; `None` if that gives no other password.
    ///
    /// RFC 5802, 2.2, tells clients to prepare it, but many do not. So a user has keys for both forms.
    pub fn after_saslprep(&self, password: &str) -> Option<Self> {
        let prepared = stringprep::saslprep(password).ok()?;
        if prepared == password || prepared.is_empty() {
            return None;
        }
        let mechanism = Mechanism::named(&self.mechanism)?;
        let salt = BASE64_STANDARD.decode(&self.salt).ok()?;
        Some(Self::derive(mechanism, prepared.as_bytes(), &salt, NonZeroU32::new(self.iterations)?))
    }

    fn derive(mechanism: Mechanism, password: &[u8], salt: &[u8], iterations: NonZeroU32) -> Self {
        let salted = mechanism.salted(password, salt, iterations);
        let client_key = mechanism.hmac(&salted, b"Client Key");
        Self {
            mechanism: mechanism.name().to_owned(),
            salt: BASE64_STANDARD.encode(salt),
            iterations: iterations.get(),
            stored_key: BASE64_STANDARD.encode(mechanism.hash(client_key.as_ref())),
            server_key: BASE64_STANDARD.encode(mechanism.hmac(&salted, b"Server Key")),
        }
    }
}

/// Keys by which the proof of a client is verified.
struct Keys {
    salt: String,
    iterations: u32,
    stored_key: Vec<u8>,
    server_key: Vec<u8>,
}

impl Keys {
    /// Stored keys. `None`: they are damaged, or not for this mechanism.
    fn of_credential(mechanism: Mechanism, keys: &ScramKeys) -> Option<Self> {
        let decode = |text: &str| BASE64_STANDARD.decode(text).ok();
        let (stored_key, server_key) = (decode(&keys.stored_key)?, decode(&keys.server_key)?);
        let length = mechanism.hash(b"").as_ref().len();
        let is_usable = keys.mechanism == mechanism.name()
            && stored_key.len() == length
            && (1..=ITERATIONS_MAX).contains(&keys.iterations)
            && decode(&keys.salt).is_some_and(|salt| !salt.is_empty());
        let (salt, iterations) = (keys.salt.clone(), keys.iterations);
        is_usable.then_some(Self { salt, iterations, stored_key, server_key })
    }

    /// Keys for a user that does not exist. The salt is always the same for a name, as it is for a real user.
    fn of_nobody(mechanism: Mechanism, user: &str, secret: &[u8]) -> Self {
        let name = format!("{}\0{user}", mechanism.name());
        let salt = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, secret), name.as_bytes());
        let salt = BASE64_STANDARD.encode(&salt.as_ref()[..SALT_BYTES]);
        // No proof has this hash: it is not as long as one.
        Self { salt, iterations: ITERATIONS.get(), stored_key: Vec::new(), server_key: Vec::new() }
    }
}

/// The exchange with one client.
pub struct ScramExchange {
    mechanism: Mechanism,
    user: Box<str>,
    /// The first message of the client: its header for channel binding, and the rest.
    header: Box<str>,
    bare: Box<str>,
    /// Nonces of both sides.
    nonce: String,
    challenge: Option<(Keys, String)>,
    /// Keys of the same password after SASLprep.
    prepared: Option<Keys>,
    /// What may precede the nonce in the last message.
    nonce_prefix: String,
}

impl fmt::Debug for ScramExchange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ScramExchange").field("user", &self.user).finish_non_exhaustive()
    }
}

impl ScramExchange {
    /// Begins with the first message of the client. `None`: it is none, or asks for channel binding.
    pub fn begin(mechanism: Mechanism, first: &[u8]) -> Option<Self> {
        let first = std::str::from_utf8(first).ok()?;
        let mut parts = first.splitn(3, ',');
        let (binding, authorized, bare) = (parts.next()?, parts.next()?, parts.next()?);
        let mut fields = bare.split(',');
        let user = name(fields.next()?.strip_prefix("n=")?)?;
        let nonce = fields.next()?.strip_prefix("r=").filter(|nonce| !nonce.is_empty())?;
        let is_self = authorized.is_empty() || authorized.strip_prefix("a=").and_then(name)? == user;
        if !matches!(binding, "n" | "y") || !is_self || user.is_empty() {
            return None;
        }
        Some(Self {
            mechanism,
            user: user.into(),
            header: format!("{binding},{authorized},").into(),
            bare: bare.into(),
            nonce: nonce.to_owned(),
            challenge: None,
            prepared: None,
            nonce_prefix: String::new(),
        })
    }

    /// Also accepts the last message of librdkafka before 2.6.1, which repeats its own nonce before the combined one.
    pub fn allowing_repeated_nonce(self) -> Self {
        Self { nonce_prefix: self.nonce.clone(), ..self }
    }

    /// The mechanism.
    pub fn mechanism(&self) -> Mechanism {
        self.mechanism
    }

    /// User name of the client.
    pub fn user(&self) -> &str {
        &self.user
    }

    /// Whether these keys can verify the client.
    pub fn accepts(&self, keys: &ScramKeys) -> bool {
        Keys::of_credential(self.mechanism, keys).is_some()
    }

    /// Also accepts a proof for the keys of [`ScramKeys::after_saslprep`], if a credential has them among these.
    pub fn accept_prepared(&mut self, all: &[ScramKeys]) {
        let mut usable = all.iter().filter_map(|keys| Keys::of_credential(self.mechanism, keys));
        self.prepared = usable.next().and_then(|first| usable.find(|keys| keys.salt == first.salt));
    }

    /// The first message of the broker. `keys` are those of the user; `None`: there is no such user, which must not show.
    /// `secret` is the same on all nodes.
    ///
    /// # Errors
    /// [`getrandom::Error`]: the system gives no random numbers.
    pub fn challenge(
        &mut self,
        keys: Option<&ScramKeys>,
        secret: &[u8],
    ) -> Result<Vec<u8>, getrandom::Error> {
        let mut nonce = [0; NONCE_BYTES];
        getrandom::fill(&mut nonce)?;
        Ok(self.challenge_with(keys, secret, &BASE64_URL_SAFE_NO_PAD.encode(nonce)))
    }

    fn challenge_with(&mut self, keys: Option<&ScramKeys>, secret: &[u8], nonce: &str) -> Vec<u8> {
        let keys = keys.and_then(|keys| Keys::of_credential(self.mechanism, keys));
        let keys = keys.unwrap_or_else(|| Keys::of_nobody(self.mechanism, &self.user, secret));
        self.nonce.push_str(nonce);
        let message = format!("r={},s={},i={}", self.nonce, keys.salt, keys.iterations);
        self.challenge = Some((keys, message.clone()));
        message.into_bytes()
    }

    /// Verifies the last message of the client. Returns that of the broker.
    ///
    /// # Errors
    /// The reason, for operators, why the client must be refused.
    pub fn verify(&self, last: &[u8]) -> Result<Vec<u8>, ScramFault> {
        let broken = || ScramFault::Violation;
        let (keys, challenge) = self.challenge.as_ref().ok_or_else(broken)?;
        let last = std::str::from_utf8(last).map_err(|_| broken())?;
        let (unproved, proof) = last.rsplit_once(",p=").ok_or_else(broken)?;
        let mut fields = unproved.split(',');
        let binding = fields.next().and_then(|field| field.strip_prefix("c="));
        let nonce = fields.next().and_then(|field| field.strip_prefix("r="));
        if binding != Some(&BASE64_STANDARD.encode(&*self.header))
            || !nonce
                .and_then(|nonce| nonce.strip_suffix(&self.nonce))
                .is_some_and(|prefix| prefix.is_empty() || prefix == self.nonce_prefix)
        {
            return Err(broken());
        }
        let proof = BASE64_STANDARD.decode(proof).map_err(|_| broken())?;
        let message = format!("{},{challenge},{unproved}", self.bare);
        if proof.len() != self.mechanism.hash(b"").as_ref().len() {
            return Err(broken());
        }
        let is_proved = |keys: &&Keys| {
            let signature = self.mechanism.hmac(&keys.stored_key, message.as_bytes());
            let client_key: Vec<u8> = proof.iter().zip(signature.as_ref()).map(|(a, b)| a ^ b).collect();
            verify_slices_are_equal(self.mechanism.hash(&client_key).as_ref(), &keys.stored_key).is_ok()
        };
        // A wrong proof always costs two checks, so the time says nothing about the user.
        let forms = [keys, self.prepared.as_ref().unwrap_or(keys)];
        let keys = forms.into_iter().find(is_proved).ok_or(ScramFault::WrongProof)?;
        let signature = self.mechanism.hmac(&keys.server_key, message.as_bytes());
        Ok(format!("v={}", BASE64_STANDARD.encode(signature)).into_bytes())
    }
}

/// Reason why the last message of a client is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ScramFault {
    /// The password is wrong, or the challenge was one for an unknown user.
    WrongProof,
    /// The message is not one of this exchange.
    Violation,
}

/// A name without its escapes. `None`: an escape is invalid.
fn name(text: &str) -> Option<String> {
    let mut parts = text.split('=');
    let mut name = parts.next()?.to_owned();
    for part in parts {
        let (escaped, rest) = part.split_at_checked(2)?;
        name.push(match escaped {
            "2C" => ',',
            "3D" => '=',
            _ => return None,
        });
        name.push_str(rest);
    }
    Some(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The example of RFC 7677, section 3: user `user`, password `pencil`.
    const FIRST: &str = "n,,n=user,r=rOprNGfwEbeRWgbNEkqO";
    const NONCE: &str = "%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";
    const CHALLENGE: &str =
        "r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096";
    const LAST: &str = "c=biws,r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,\
                        p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=";
    const SIGNATURE: &str = "v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=";

    fn keys(password: &[u8]) -> ScramKeys {
        let (mechanism, salt) = (Mechanism::Sha256, "W22ZaJ0SNY7soEsUEjb6gQ==");
        let bytes = BASE64_STANDARD.decode(salt).expect("base64");
        let salted = mechanism.salted(password, &bytes, NonZeroU32::new(4096).expect("more than 0"));
        let client_key = mechanism.hmac(&salted, b"Client Key");
        ScramKeys {
            mechanism: mechanism.name().to_owned(),
            salt: salt.to_owned(),
            iterations: 4096,
            stored_key: BASE64_STANDARD.encode(mechanism.hash(client_key.as_ref())),
            server_key: BASE64_STANDARD.encode(mechanism.hmac(&salted, b"Server Key")),
        }
    }

    fn begin(first: &str) -> Option<ScramExchange> {
        ScramExchange::begin(Mechanism::Sha256, first.as_bytes())
    }

    #[test]
    fn the_example_of_the_specification_succeeds_and_others_fail() {
        let mut exchange = begin(FIRST).expect("a first message");
        let challenge = exchange.challenge_with(Some(&keys(b"pencil")), b"", NONCE);
        assert_eq!(String::from_utf8(challenge).expect("text"), CHALLENGE);
        assert_eq!(exchange.verify(LAST.as_bytes()), Ok(SIGNATURE.as_bytes().to_vec()));
        for bad in [
            LAST.replace("p=dH", "p=eH"),
            LAST.replace("biws", "eSws"),
            LAST.replace("hNlF$k0", "hNlF$k1"),
            LAST.replace("ndVQ=", ""),
            String::new(),
        ] {
            assert!(exchange.verify(bad.as_bytes()).is_err(), "{bad}");
        }
        let mut exchange = begin(FIRST).expect("a first message");
        assert!(exchange.verify(LAST.as_bytes()).is_err(), "there was no challenge");
        exchange.challenge_with(Some(&keys(b"pencils")), b"", NONCE);
        assert!(exchange.verify(LAST.as_bytes()).is_err());
    }

    #[test]
    fn an_unknown_user_looks_like_a_known_one_and_never_gets_in() {
        let challenge = |user: &str, secret: &[u8]| {
            let mut exchange = begin(&format!("n,,n={user},r=x")).expect("a first message");
            let text = String::from_utf8(exchange.challenge_with(None, secret, "y")).expect("text");
            // With an empty key anybody could compute this proof.
            let unproved = "c=biws,r=xy";
            let message = format!("n={user},r=x,{text},{unproved}");
            let proof = BASE64_STANDARD.encode(Mechanism::Sha256.hmac(b"", message.as_bytes()));
            assert!(exchange.verify(format!("{unproved},p={proof}").as_bytes()).is_err());
            text
        };
        assert_eq!(challenge("eve", b"key"), challenge("eve", b"key"));
        assert_ne!(challenge("eve", b"key"), challenge("eva", b"key"));
        assert_ne!(
            challenge("eve", b"key"),
            challenge("eve", b"other"),
            "it cannot be computed from outside"
        );
        assert_eq!(challenge("eve", b"key").len(), "r=xy,s=,i=10000".len() + 24);
    }

    #[test]
    fn first_messages_are_read_strictly() {
        assert_eq!(begin("n,,n=a=2Cb=3D,r=x").expect("escapes").user(), "a,b=");
        assert_eq!(begin("y,a=u,n=u,r=x,ext=1").expect("extensions are ignored").user(), "u");
        for bad in
            ["", "n,,n=u", "n,,n=u,r=", "p=tls-unique,,n=u,r=x", "n,a=v,n=u,r=x", "n,,n=a=2,r=x", "n,,n=,r=x"]
        {
            assert!(begin(bad).is_none(), "{bad}");
        }
    }

    #[test]
    fn new_keys_accept_their_password() {
        for mechanism in Mechanism::ALL {
            let keys = ScramKeys::of_password(mechanism, b"kelp").expect("random numbers");
            assert!(Keys::of_credential(mechanism, &keys).is_some());
            let other = Mechanism::ALL.into_iter().find(|other| *other != mechanism).expect("two of them");
            assert!(Keys::of_credential(other, &keys).is_none());
        }
    }
}
