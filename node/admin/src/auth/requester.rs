//! Who sends a request: an administrator who is logged in, a program with a token, or somebody at this machine.
//!
//! The rows of administrators, tokens and logins are asked for with each request, so that a change counts at once.

use axum::http::{HeaderMap, StatusCode, header};
use holdfast_node_api::answer::NO_LEASE;
use holdfast_node_api::rights::{AdminRole, Rights};
use holdfast_node_api::secret::SecretDigest;
use holdfast_node_base::cluster_time;
use holdfast_node_channel::query::{AccessDocument, Query};
use holdfast_node_state::access::{AccessKind, Author};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::topic_access::TopicRoles;
use crate::context::state::ApiState;
use crate::http::peer::Peer;
use crate::http::problem::Problem;

/// Name of the setting that exists from the first administrator on.
pub(crate) const ADMINISTERED: &str = "administered";
/// Name of the cookie of a login.
pub(crate) const COOKIE: &str = "holdfast_login";
/// Hexadecimal digits of a token's digest that are its id.
const TOKEN_ID_DIGITS: usize = 16;
/// Prefix of the stored digest of a token with topic roles. A version that would ignore the roles does not recognize the token.
pub(crate) const TOPIC_TOKEN_PREFIX: &str = "topics:";
/// Author of requests with `operator.key`. No administrator can have this name.
const OPERATOR_KEY: &str = "key:operator";

/// Who sends a request. Handlers take it as `Extension<Requester>`, or only its author as `Extension<Author>`.
#[derive(Clone, Debug)]
pub(crate) struct Requester {
    pub(crate) author: Author,
    pub(crate) rights: Rights,
    pub(crate) proof: Proof,
}

/// How somebody has shown who they are.
#[derive(Clone, Debug)]
pub(crate) enum Proof {
    /// Not at all: there is no administrator yet, and no access control.
    None,
    /// By the key of the operator, or by a token for all topics.
    Token,
    /// By a token with topic roles.
    TopicToken(TopicRoles),
    /// By the cookie of a login with this digest.
    Login(SecretDigest),
}

/// Stored document of an administrator.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct AdministratorDocument {
    pub(crate) role: AdminRole,
    pub(crate) payloads: bool,
    /// Hash of the password.
    pub(crate) password: String,
}

/// Stored document of a token.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct TokenDocument {
    pub(crate) name: String,
    pub(crate) role: AdminRole,
    pub(crate) payloads: bool,
    /// MQTT roles whose rules apply to it. Empty: it may use all topics.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) topic_roles: Vec<Box<str>>,
    /// Digest of the token. With topic roles it begins with [`TOPIC_TOKEN_PREFIX`].
    pub(crate) sha256: String,
    /// Time from which it is invalid, ms since 1970.
    pub(crate) expires: Option<u64>,
}

/// Stored document of a login. Its name is the digest of the cookie.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct LoginDocument {
    pub(crate) administrator: String,
    /// Digest of the hash of the password: another password ends the login, also if the name is given again.
    pub(crate) password: String,
    /// Time from which it is invalid, ms since 1970.
    pub(crate) expires: u64,
    /// With it, `administrator` and `password` are empty.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) sso: Option<super::sso_identity::SsoIdentity>,
}

/// A secret that a request shows.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Shown {
    Token(SecretDigest),
    Cookie(SecretDigest),
}

impl TokenDocument {
    /// Whether this is the token that was shown, and it has not expired.
    pub(super) fn is_valid_for(&self, digest: SecretDigest) -> bool {
        digest.is(self.sha256.trim_start_matches(TOPIC_TOKEN_PREFIX))
            && self.expires.is_none_or(|expires| expires > cluster_time::date())
    }
}

impl Requester {
    /// The MQTT roles whose rules apply; `None`: all topics may be used.
    pub(crate) fn topic_roles(&self) -> Option<&TopicRoles> {
        match &self.proof {
            Proof::TopicToken(roles) => Some(roles),
            Proof::None | Proof::Token | Proof::Login(_) => None,
        }
    }

    /// Whether the others may have withdrawn the proof while this node is cut off. The key of the operator is on its own disk.
    pub(crate) fn may_be_withdrawn(&self) -> bool {
        !matches!(self.proof, Proof::None) && self.author.name != OPERATOR_KEY
    }
}

impl Shown {
    /// The secret of a request. A token counts more than a cookie.
    pub(crate) fn find(headers: &HeaderMap) -> Option<Self> {
        let token = headers.get(header::AUTHORIZATION).and_then(|value| {
            let (scheme, token) = value.to_str().ok()?.split_once(' ')?;
            scheme.eq_ignore_ascii_case("bearer").then(|| Self::Token(SecretDigest::of(token.trim())))
        });
        token.or_else(|| Some(Self::Cookie(SecretDigest::of(cookie(headers, COOKIE)?))))
    }
}

/// The value of a cookie of a request.
pub(crate) fn cookie<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    let mut pairs = headers
        .get_all(header::COOKIE)
        .iter()
        .filter_map(|value| value.to_str().ok())
        .flat_map(|cookies| cookies.split(';'));
    pairs.find_map(|pair| pair.trim().strip_prefix(name)?.strip_prefix('='))
}

impl ApiState {
    /// Finds out who sends a request. `is_scrape`: it asks for `/metrics`, which needs no token until there is an administrator.
    ///
    /// # Errors
    /// [`Problem`]: they must authenticate, or the broker does not answer.
    pub(crate) async fn requester(
        &self,
        shown: Option<Shown>,
        peer: Peer,
        is_scrape: bool,
    ) -> Result<Requester, Problem> {
        let address = peer.address.to_string();
        let found = match shown {
            Some(Shown::Token(digest)) => self.holder(digest).await?,
            Some(Shown::Cookie(digest)) => self.logged_in(digest).await?,
            None => None,
        };
        if let Some((name, rights, proof)) = found {
            return Ok(Requester { author: Author { name, address }, rights, proof });
        }
        if self.row(AccessKind::Setting, ADMINISTERED).await?.is_some() {
            let detail = "log in, or send a token: `Authorization: Bearer hf_...`";
            return Err(Problem::new(StatusCode::UNAUTHORIZED, detail).with_code("not_authenticated"));
        }
        let may_be_remote = is_scrape && self.access.open_metrics;
        if !may_be_remote && !peer.is_local() {
            let detail = "the cluster has no administrator, so the admin API responds only on the machine of a node; create one \
             there with `holdfast admin add NAME`";
            return Err(Problem::new(StatusCode::FORBIDDEN, detail).with_code("no_administrator"));
        }
        if !is_scrape && self.controls_access().await? {
            let detail = "MQTT clients are subject to access control, so the admin API needs a credential too; on the machine of a \
             node, create a login with `holdfast admin add NAME`, or a token with `holdfast token new NAME --role ROLE`";
            return Err(Problem::new(StatusCode::UNAUTHORIZED, detail).with_code("no_administrator"));
        }
        Ok(Requester {
            author: Author { name: String::new(), address },
            rights: Rights::ALL,
            proof: Proof::None,
        })
    }

    /// Whether a stranger may not do everything over MQTT. Then the API must not let that stranger do it either.
    ///
    /// # Errors
    /// [`Problem`] with status 503 if the broker does not answer.
    pub(crate) async fn controls_access(&self) -> Result<bool, Problem> {
        let policy = self.ask(|reply| Query::Policy { reply }).await?;
        Ok(policy.is_some_and(|policy| policy.controls_access()))
    }

    /// Checks that this node belongs to the cluster now: otherwise it does not learn which tokens and logins are withdrawn.
    ///
    /// # Errors
    /// [`Problem`] with status 503 if it has no lease.
    pub(crate) async fn check_lease(&self) -> Result<(), Problem> {
        let reasons = self.ask(|reply| Query::Ready { reply }).await?;
        if reasons.iter().all(|reason| reason.code != NO_LEASE) {
            return Ok(());
        }
        let detail = "this node is cut off from the cluster and cannot tell whether the token or login is still valid; try another \
         node, or use the commands on this machine";
        Err(Problem::unavailable(detail).with_code("cut_off"))
    }

    /// Who has this token.
    async fn holder(&self, digest: SecretDigest) -> Result<Option<(String, Rights, Proof)>, Problem> {
        if self.access.operator_key.get().is_some_and(|key| *key == digest) {
            return Ok(Some((OPERATOR_KEY.to_owned(), Rights::ALL, Proof::Token)));
        }
        let token: Option<TokenDocument> = self.document(AccessKind::Token, &token_id(digest)).await?;
        let token = token.filter(|token| token.is_valid_for(digest));
        Ok(token.map(|token| {
            let rights = Rights { role: token.role, payloads: token.payloads };
            let roles = TopicRoles {
                token: token.name.as_str().into(),
                token_id: token_id(digest),
                roles: token.topic_roles.into(),
            };
            let proof = if roles.roles.is_empty() { Proof::Token } else { Proof::TopicToken(roles) };
            (format!("token:{}", token.name), rights, proof)
        }))
    }

    /// Who has logged in and got this cookie.
    async fn logged_in(&self, digest: SecretDigest) -> Result<Option<(String, Rights, Proof)>, Problem> {
        let login: Option<LoginDocument> = self.document(AccessKind::Login, &digest.to_hex()).await?;
        let Some(login) = login.filter(|login| login.expires > cluster_time::date()) else { return Ok(None) };
        if let Some(person) = login.sso {
            let rights = self.node.get()?.config.http.oidc.as_ref().and_then(|oidc| person.rights(oidc));
            return Ok(rights.map(|rights| (person.name(), rights, Proof::Login(digest))));
        }
        let name = login.administrator;
        let administrator: Option<AdministratorDocument> =
            self.document(AccessKind::Administrator, &name).await?;
        Ok(administrator
            .filter(|found| SecretDigest::of(&found.password).is(&login.password))
            .map(|found| (name, Rights { role: found.role, payloads: found.payloads }, Proof::Login(digest))))
    }

    /// The document of a row. One that cannot be read does not count.
    ///
    /// # Errors
    /// [`Problem`] with status 503 if the broker does not answer.
    pub(crate) async fn document<T: DeserializeOwned>(
        &self,
        kind: AccessKind,
        name: &str,
    ) -> Result<Option<T>, Problem> {
        let row = self.row(kind, name).await?;
        Ok(row.and_then(|row| match serde_json::from_str(&row.document) {
            Ok(document) => Some(document),
            Err(error) => {
                tracing::error!(?kind, name, %error, "a stored row of access control cannot be read");
                None
            }
        }))
    }

    /// A row of access control.
    ///
    /// # Errors
    /// [`Problem`] with status 503 if the broker does not answer.
    pub(crate) async fn row(&self, kind: AccessKind, name: &str) -> Result<Option<AccessDocument>, Problem> {
        self.ask(|reply| Query::AccessRow { kind, name: name.to_owned(), reply }).await
    }
}

/// Id of the token with this digest.
pub(crate) fn token_id(digest: SecretDigest) -> String {
    let mut id = digest.to_hex();
    id.truncate(TOKEN_ID_DIGITS);
    id
}
