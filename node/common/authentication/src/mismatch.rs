//! Why a provider does not admit a client, for operators. The client gets the same answer after the same time for all of these.

use holdfast_node_access::logins::ProviderReason;
use holdfast_node_access::{
    CredentialId, FoundCredential, Method, Policy, Provider, ProviderAnswer, RefusalCause, RefusalCode,
    is_jwt,
};

use crate::step::Login;

pub(crate) const NO_PASSWORD: &str = "the client has sent no password";

/// Bytes of an unknown name that are kept. Names of strangers can be long.
const UNKNOWN_BYTES_MAX: usize = 256;

/// A cause with its reason. The reason has no user name, because the log has it and the name may be a password.
#[derive(Clone, Debug)]
pub(crate) struct Mismatch {
    pub(crate) cause: RefusalCause,
    pub(crate) reason: &'static str,
}

impl Mismatch {
    pub(crate) fn new(cause: impl Into<RefusalCause>, reason: &'static str) -> Self {
        Self { cause: cause.into(), reason }
    }

    pub(crate) fn no_password() -> Self {
        Self::new(RefusalCode::NoCredentials, NO_PASSWORD)
    }

    pub(crate) fn unknown_user(user: Option<&str>) -> Self {
        Self::new(unknown_user(user), "there is no user with this name, alone or with this client id")
    }

    pub(crate) fn disabled(id: &CredentialId) -> Self {
        Self::new(
            RefusalCode::UserDisabled.about_credential(id),
            "a stored user with its name or client id is disabled",
        )
    }

    /// What it means if none of the credentials that were `found` for a client admits it.
    pub(crate) fn of_credentials(provider: &Provider, login: &Login, found: &[FoundCredential]) -> Self {
        if let Some(found) = found.iter().find(|found| found.credential.disabled) {
            return Self::disabled(&found.id);
        }
        let is_asked = |found: &&FoundCredential| match provider.method() {
            Method::Basic(settings) => settings.verifies(&found.id),
            _ => true,
        };
        let has_secret = |found: &FoundCredential| match &login.scram {
            Some(scram) => found.credential.scram.iter().any(|keys| scram.accepts(keys)),
            None => found.credential.password.is_some(),
        };
        // The first one with a secret is that of the device, if any is.
        let asked = || found.iter().filter(is_asked);
        let (code, reason, id) = match asked().find(|found| has_secret(found)).or(asked().next()) {
            None if found.is_empty() => return Self::unknown_user(login.claimed_user()),
            None => {
                let cause = RefusalCode::ProviderRefused.about("provider", provider.name());
                return Self::new(
                    cause,
                    "the provider does not accept passwords of this kind (basic.credentials)",
                );
            }
            Some(found) if !found.admits(&login.client_id) => (
                RefusalCode::ClientIdNotAllowed,
                "the user may not use this client id, so the password was not checked",
                &found.id,
            ),
            Some(found) if has_secret(found) => (RefusalCode::WrongPassword, "wrong password", &found.id),
            Some(found) => {
                (RefusalCode::NoSecret, "the user has no secret for this way to log in", &found.id)
            }
        };
        Self::new(code.about_credential(id), reason)
    }
}

fn unknown_user(user: Option<&str>) -> RefusalCause {
    let user = user.filter(|user| !is_jwt(user.as_bytes()));
    RefusalCause::from(RefusalCode::UnknownUser)
        .and("user", user.map(|user| &user[..user.floor_char_boundary(UNKNOWN_BYTES_MAX)]))
}

/// The cause of an answer that a provider has given by itself.
pub(crate) fn cause_of_answer(provider: &Provider, answer: &ProviderAnswer) -> RefusalCause {
    let code = match (answer, provider.method()) {
        (ProviderAnswer::Unavailable(_), _) => RefusalCode::ProviderUnavailable,
        (_, Method::Token(_)) => RefusalCode::TokenRefused,
        (_, Method::Certificate) => RefusalCode::NoCertificateRule,
        _ => RefusalCode::ProviderRefused,
    };
    code.about("provider", provider.name())
}

/// Why no provider was there to admit a client, if that is so. `said` are the answers of those that were asked.
pub(crate) fn absent_provider(
    policy: &Policy,
    login: &Login,
    said: &[ProviderReason],
) -> Option<ProviderReason> {
    let skipped = |cause, reason: String| Some(ProviderReason::skipped("access", cause, reason));
    let was_checked = said.iter().any(|said| said.code() != Some(RefusalCode::NoCredentials));
    let disabled = policy.disabled_providers().find(|provider| would_check(provider, login));
    if let Some(name) = disabled.map(|provider| provider.name()) {
        let cause = RefusalCode::ProviderDisabled.about("provider", name);
        skipped(cause, format!("the provider `{name}` is switched off"))
    } else if let Some(name) = policy.missing_provider() {
        let cause = RefusalCode::ProviderMissing.about("provider", name);
        skipped(cause, format!("no provider `{name}` is enabled (listener.*.providers)"))
    } else if said.is_empty() {
        let cause = match login.claimed_user() {
            Some(user) => unknown_user(Some(user)),
            None => RefusalCode::NoCredentials.into(),
        };
        skipped(cause, "clients without a known user name may not connect (allow_anonymous)".to_owned())
    } else if login.password.is_some() && !was_checked {
        skipped(RefusalCode::ProviderMissing.into(), "no provider checks passwords".to_owned())
    } else {
        None
    }
}

/// Whether a client shows what this provider looks at.
fn would_check(provider: &Provider, login: &Login) -> bool {
    match (provider.method(), &login.scram) {
        (Method::Scram(settings), scram) => {
            scram.as_ref().is_some_and(|scram| settings.offers(scram.mechanism()))
        }
        (_, Some(_)) => false,
        (Method::Certificate, _) => login.certificate.is_some(),
        (Method::Token(tokens), _) => tokens.find(login.user.as_deref(), login.password.as_deref()).is_some(),
        (Method::Basic(_) | Method::Database(_) | Method::Unusable(_), _) => login.password.is_some(),
        (Method::Service(_), _) => true,
    }
}

impl Login {
    /// The name that the client claims.
    pub(crate) fn claimed_user(&self) -> Option<&str> {
        self.scram.as_ref().map(|scram| scram.user()).or(self.user.as_deref())
    }
}
