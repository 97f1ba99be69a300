//! The authentication of one client that connects: asks the providers in their order until one decides.
//!
//! Pure: each function returns what the worker has to do next. Whether a provider is asked at all, and in which order, does
//! not show to the client.

use std::fmt;
use std::net::IpAddr;
use std::sync::{Arc, Weak};

use holdfast_node_access::logins::{Digest, ProviderReason, RefusedClient, ScramNames};
use holdfast_node_access::{
    Admission, CredentialId, CredentialProof, FoundCredential, Identity, Method, PASSWORD_FILE, Policy,
    Principal, Proof, Provider, ProviderAnswer, RefusalCause, RefusalCode, ScramExchange, ScramFault, Shown,
    is_jwt,
};
use holdfast_node_base::metrics::count_provider_answer;
use holdfast_node_channel::{Secret, SecretResult, TokenCheck};

use crate::candidate::{Candidate, secret_digest};
use crate::disabled::DisabledCredentials;
use crate::mismatch::{Mismatch, NO_PASSWORD, absent_provider, cause_of_answer};
use crate::step::{AttemptStep, Login, Recalled};

const NO_COMMON_NAME: &str = "listener.*.user_from_certificate needs a certificate with exactly one Common Name, and does not work with SCRAM; \
    a load balancer that terminates TLS must verify the certificate and send the name in a PROXY v2 header";

const UNREADABLE: &str = "this node cannot read the credentials of the client now";

/// Reason why a secret is not looked at.
pub(crate) const HELD_UP: &str = "too many failed logins came from the client's address";

/// What one provider has said.
#[derive(Clone, Debug)]
struct Answered {
    /// Name of the provider.
    provider: Arc<str>,
    /// Its answer.
    answer: ProviderAnswer,
    /// What that answer means if the client is refused.
    cause: RefusalCause,
}

/// The authentication of one client.
pub struct Attempt {
    login: Login,
    /// Wall time of the CONNECT, ms since 1970.
    now: u64,
    providers: Arc<[Arc<Provider>]>,
    /// Index of the provider that is asked.
    current: usize,
    /// What the pool compares the password with, in the order of its hashes.
    candidates: Vec<Candidate>,
    /// What it means if the stored credentials that the current provider has found do not admit the client.
    mismatch: Option<Mismatch>,
    /// Who the client is if its password fits the hash that a database has returned.
    unverified: Option<Box<Identity>>,
    /// `None`: the cluster stores no credentials.
    disabled: Option<DisabledCredentials>,
    /// Who the client is, while the credentials with its names are looked up.
    identified: Option<Box<Principal>>,
    answers: Vec<Answered>,
    /// Whether a provider has looked at the secret, and does not accept it.
    is_wrong: bool,
    /// The credentials that the secret does not fit.
    pub(crate) wrong_for: Vec<CredentialId>,
    /// The credentials for which the secret is checked as a first attempt, although its address has guessed too often.
    pub(crate) first_for: Vec<CredentialId>,
    /// Whether the password was compared with that of a client id.
    is_for_client_id: bool,
    /// Whether the client has to answer a challenge.
    awaits_client: bool,
    /// The last message of SCRAM, by which the client verifies the broker.
    proof: Option<Vec<u8>>,
    /// Digest of the secret by which the client was accepted.
    digest: Option<Digest>,
    /// The weak hash by which it was accepted, for the pool.
    pub rehash: Option<Secret>,
    /// See [`Attempt::presence`].
    presence: Arc<()>,
}

impl fmt::Debug for Attempt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Attempt").field("client_id", &self.login.client_id).finish_non_exhaustive()
    }
}

impl Attempt {
    /// Begins the authentication of a client.
    pub fn begin(policy: &Policy, login: Login, now: u64) -> (Self, AttemptStep) {
        let admission = match &login.scram {
            Some(_) => Admission::Ask(Arc::clone(policy.providers())),
            None => policy.admit(login.user.as_deref()),
        };
        let mut attempt = Self {
            login,
            now,
            providers: Arc::default(),
            current: 0,
            candidates: Vec::new(),
            mismatch: None,
            unverified: None,
            disabled: policy.has_credentials().then(DisabledCredentials::default),
            identified: None,
            answers: Vec::new(),
            is_wrong: false,
            wrong_for: Vec::new(),
            first_for: Vec::new(),
            is_for_client_id: false,
            awaits_client: false,
            proof: None,
            digest: None,
            rehash: None,
            presence: Arc::default(),
        };
        let step = match admission {
            _ if policy.has_certificate_users() => match attempt.login.certificate_user() {
                Some(principal) => attempt.accept(principal.into()),
                None => attempt.fail(Mismatch::new(
                    RefusalCause::setting("listener.*.user_from_certificate"),
                    NO_COMMON_NAME,
                )),
            },
            Admission::Anonymous => attempt.accept_anonymous(),
            Admission::Refused => AttemptStep::Refuse,
            Admission::Verify(hash) => {
                attempt.candidates.extend(hash.map(Candidate::File));
                attempt.check_password()
            }
            Admission::Ask(providers) => {
                attempt.providers = providers;
                attempt.ask(policy)
            }
        };
        (attempt, step)
    }

    /// Lives as long as this attempt, so that other threads do nothing for a client that has left.
    pub fn presence(&self) -> Weak<()> {
        Arc::downgrade(&self.presence)
    }

    /// Why the client is refused, for operators: what the providers have said, and which one was not there to be asked.
    pub fn reasons(&self, policy: &Policy) -> Vec<ProviderReason> {
        let answers = self.answers.iter().map(|Answered { provider, answer, cause }| ProviderReason {
            provider: provider.to_string(),
            result: answer.result(),
            reason: answer.reason().to_owned(),
            cause: Some(cause.clone().into()),
        });
        let mut reasons: Vec<_> = answers.collect();
        reasons.extend(absent_provider(policy, &self.login, &reasons));
        reasons
    }

    /// The client from this address, for operators.
    pub fn client(&self, address: IpAddr) -> RefusedClient {
        // Even if no provider looks for a token there, an operator could log in with it.
        let user = self.user().filter(|user| !is_jwt(user.as_bytes())).map(str::to_owned);
        RefusedClient { client_id: self.login.client_id.to_string(), user, address }
    }

    /// Whether a provider takes the user name for a token.
    fn is_token(&self, user: &str) -> bool {
        self.providers.iter().any(|provider| {
            matches!(provider.method(), Method::Token(tokens) if tokens.find(Some(user), None).is_some())
        })
    }

    /// Whether the client has shown a wrong secret. Unknown names count like known ones, so that they do not show.
    pub(crate) fn has_guessed(&self) -> bool {
        let has_secret = self.login.password.is_some() || self.login.scram.is_some();
        let is_unavailable = |one: &Answered| matches!(one.answer, ProviderAnswer::Unavailable(_));
        // Beside a token in the user name, the password may still be a guess.
        let is_genuine_token = self.answers.iter().any(|said| said.answer.is_genuine_token())
            && !self.user().is_some_and(|user| {
                self.is_token(user) && self.login.password.is_some() && self.answers.len() > 1
            });
        has_secret && !is_genuine_token && (self.is_wrong || !self.answers.iter().any(is_unavailable))
    }

    /// What tells one guess from another. Many clients make up a new id for each attempt.
    pub(crate) fn guess(&self) -> impl std::hash::Hash {
        let Login { client_id, user, password, .. } = &self.login;
        (user, password, (user.is_none() || self.is_for_client_id).then_some(client_id))
    }

    /// The names of a client that authenticates by SCRAM.
    pub(crate) fn scram_names(&self) -> Option<ScramNames<'_>> {
        Some(ScramNames { user: self.scram()?.user(), client_id: &self.login.client_id })
    }

    /// Whether the client is to hear that a provider which might have admitted it has made no check.
    pub fn is_undecided(&self) -> bool {
        let has = |result| self.answers.iter().any(|said| said.answer.result() == result);
        // An unknown name would have been held up, so a first attempt that fails must look the same.
        let is_concealed = self.is_first_attempt() && self.is_wrong;
        if is_concealed && self.login.scram.is_some() {
            return true;
        }
        (is_concealed || self.is_held_up() || has("unavailable")) && !has("failure")
    }

    pub(crate) fn is_first_attempt(&self) -> bool {
        !self.first_for.is_empty()
    }

    /// The known users and client ids whose secret is to be compared with that of the client.
    pub(crate) fn candidate_ids(&self) -> Vec<CredentialId> {
        self.candidates.iter().map(|candidate| candidate.id(&self.login)).collect()
    }

    fn note_wrong_secret(&mut self) {
        self.is_wrong = true;
        self.wrong_for.extend(self.candidate_ids());
    }

    /// Whether the provider that has accepted the client has verified a password or token.
    pub fn has_verified_secret(&self, principal: &Principal) -> bool {
        match self.providers.get(self.current).map(|provider| provider.method()) {
            Some(Method::Token(_) | Method::Database(_)) => true,
            Some(Method::Service(service)) => {
                service.sees_password()
                    && self.login.password.as_ref().is_some_and(|password| !password.is_empty())
            }
            _ => matches!(
                principal.proof,
                Proof::FilePassword(_)
                    | Proof::Credential { by: CredentialProof::Password | CredentialProof::Scram(_), .. }
            ),
        }
    }

    /// What can be known about the secret that is to be checked, without the check. `was_verified` knows the digests of secrets
    /// that were verified before.
    pub fn recall(&self, policy: &Policy, was_verified: impl Fn(&Digest) -> bool) -> Recalled {
        let known = |index: &usize| self.digest(policy, *index).is_some_and(|digest| was_verified(&digest));
        if self.candidates.is_empty() {
            return if known(&0) { Recalled::Client } else { Recalled::Nothing };
        }
        (0..self.candidates.len()).find(known).map_or(Recalled::Nothing, Recalled::Password)
    }

    /// Digest of the secret by which the client was accepted.
    pub fn accepted_digest(&self) -> Option<Digest> {
        self.digest
    }

    /// Digest of the password with one of the candidates, or of what the current provider verifies. `None`: the client has shown
    /// no secret, or not the secret itself.
    fn digest(&self, policy: &Policy, candidate: usize) -> Option<Digest> {
        secret_digest(policy, &self.login, self.candidates.get(candidate), self.providers.get(self.current))
    }

    /// User name and client id, by which credentials are found.
    pub fn names(&self) -> (Option<Box<str>>, Box<str>) {
        // A token may name another user than the CONNECT does.
        let user = self.identified.as_ref().map_or(self.user(), |principal| principal.user.as_deref());
        (user.map(Into::into), (*self.login.client_id).into())
    }

    /// The name that the client claims.
    fn user(&self) -> Option<&str> {
        self.login.claimed_user()
    }

    /// The SCRAM exchange, if the client authenticates by one.
    pub fn scram(&self) -> Option<&ScramExchange> {
        self.login.scram.as_ref()
    }

    /// Whether the client has to answer a challenge.
    pub fn awaits_client(&self) -> bool {
        self.awaits_client
    }

    /// The last message of SCRAM for the client that was accepted.
    pub fn take_proof(&mut self) -> Option<Vec<u8>> {
        self.proof.take()
    }

    /// The stored credentials of the client are known. `None`: this node cannot tell now.
    pub fn credentials_found(&mut self, policy: &Policy, found: Option<Vec<FoundCredential>>) -> AttemptStep {
        let Some(found) = found else {
            let answer = ProviderAnswer::Unavailable(UNREADABLE.into());
            return match self.identified.take() {
                Some(_) => self.refuse_identified(answer, RefusalCode::NodeBusy.into()),
                None => self.continue_after(policy, answer, RefusalCode::NodeBusy.into()),
            };
        };
        let (user, client_id) = self.names();
        if let Some(disabled) = &mut self.disabled {
            disabled.note(CredentialId::candidates(user.as_deref(), &client_id), &found);
        }
        if let Some(principal) = self.identified.take() {
            return self.accept(principal);
        }
        let provider = self.providers.get(self.current).map(Arc::clone);
        self.mismatch =
            provider.as_ref().map(|provider| Mismatch::of_credentials(provider, &self.login, &found));
        let needs_password = !found.iter().any(|found| found.credential.no_password);
        let client_id = &self.login.client_id;
        let usable = found.into_iter().filter(|found| found.admits(client_id));
        match provider.as_ref().map(|provider| provider.method()) {
            Some(Method::Basic(settings)) => {
                let (passwordless, asked): (Vec<_>, Vec<_>) = usable
                    .filter(|found| settings.verifies(&found.id))
                    .partition(|found| found.credential.no_password);
                let candidates = asked.into_iter().filter_map(Candidate::with_password);
                self.candidates = candidates.filter(|_| self.login.password.is_some()).collect();
                if let Some(found) = passwordless.into_iter().next().filter(|_| self.candidates.is_empty()) {
                    self.candidates.push(Candidate::Credential(Box::new(found), None));
                    return self.accept_candidate(0);
                } else if self.login.password.is_none() {
                    let mismatch = if needs_password { Mismatch::no_password() } else { self.wrong_secret() };
                    return self.skip(policy, mismatch);
                }
                let has_client_id = self.credentials().any(|id| id.client_id.is_some());
                self.is_for_client_id |= has_client_id;
                self.check_password()
            }
            Some(Method::Scram(_)) => {
                let usable = usable.collect();
                self.challenge(policy, usable)
            }
            _ => AttemptStep::Refuse,
        }
    }

    /// Begins SCRAM with the first credential that has keys for it, or with none, which does not show.
    fn challenge(&mut self, policy: &Policy, found: Vec<FoundCredential>) -> AttemptStep {
        let Some(scram) = &mut self.login.scram else { return AttemptStep::Refuse };
        let mut found = found.into_iter().filter_map(|found| {
            let keys = found.credential.scram.iter().find(|keys| scram.accepts(keys)).cloned();
            Some((found, keys?))
        });
        let (credential, keys) = found.next().unzip();
        drop(found);
        scram.accept_prepared(credential.as_ref().map_or(&[], |found| &found.credential.scram));
        self.candidates =
            credential.map(|found| Candidate::Credential(Box::new(found), None)).into_iter().collect();
        match scram.challenge(keys.as_ref(), policy.secret().bytes()) {
            Ok(message) => {
                self.awaits_client = true;
                AttemptStep::Challenge(message)
            }
            Err(_) => self.refuse(
                ProviderAnswer::Unavailable("the operating system could not provide random numbers".into()),
                RefusalCode::NodeBusy.into(),
            ),
        }
    }

    /// The client has answered the challenge.
    pub fn challenge_answered(&mut self, message: &[u8]) -> AttemptStep {
        self.awaits_client = false;
        self.note_wrong_secret();
        match self.login.scram.as_ref().map(|scram| scram.verify(message)) {
            Some(Ok(proof)) if self.is_admitted_by(0) => {
                self.proof = Some(proof);
                self.accept_candidate(0)
            }
            Some(Ok(_)) => self.fail(withdrawn()),
            Some(Err(ScramFault::WrongProof)) => self.fail(self.wrong_secret()),
            Some(Err(ScramFault::Violation)) | None => {
                self.fail(Mismatch::new(RefusalCode::Protocol, "the client violates the SCRAM protocol"))
            }
        }
    }

    /// The current provider has answered.
    pub fn provider_answered(&mut self, policy: &Policy, answer: ProviderAnswer) -> AttemptStep {
        if let ProviderAnswer::Unverified(found) = answer {
            let (identity, hash) = found.unzip();
            self.unverified = identity;
            return AttemptStep::Check(Secret::Password {
                hashes: hash.into_iter().collect(),
                password: self.login.password.clone(),
            });
        }
        if matches!(answer, ProviderAnswer::Success(_)) {
            self.digest = self.digest(policy, 0);
        }
        let cause = match self.providers.get(self.current) {
            // The thread that asks a service holds up those who guess too.
            _ if answer.reason() == HELD_UP => RefusalCode::TooManyFailures.into(),
            Some(provider) => cause_of_answer(provider, &answer),
            None => RefusalCode::ProviderMissing.into(),
        };
        self.continue_after(policy, answer, cause)
    }

    /// Notes the answer of the current provider, and asks the next one unless the answer decides.
    fn continue_after(
        &mut self,
        policy: &Policy,
        answer: ProviderAnswer,
        cause: RefusalCause,
    ) -> AttemptStep {
        self.unverified = None;
        self.candidates.clear();
        self.answered(answer, cause).unwrap_or_else(|| self.ask(policy))
    }

    /// The current provider does not admit the client. A later one may.
    fn skip(&mut self, policy: &Policy, Mismatch { cause, reason }: Mismatch) -> AttemptStep {
        self.continue_after(policy, ProviderAnswer::Skipped(reason.into()), cause)
    }

    /// The current provider refuses the client, whatever later ones would say.
    fn fail(&mut self, Mismatch { cause, reason }: Mismatch) -> AttemptStep {
        self.refuse(ProviderAnswer::Failure(reason.into()), cause)
    }

    /// What it means that the secret of the client fits nothing that the current provider has.
    fn wrong_secret(&self) -> Mismatch {
        let unknown = || Mismatch::unknown_user(self.user());
        let Some(provider) = self.providers.get(self.current) else {
            return match self.user().filter(|_| !self.candidates.is_empty()) {
                _ if self.login.password.is_none() => Mismatch::no_password(),
                Some(user) => {
                    Mismatch::new(RefusalCode::WrongFilePassword.about("user", user), "wrong password")
                }
                None => unknown(),
            };
        };
        let of_row =
            |reason| Mismatch::new(RefusalCode::ProviderRefused.about("provider", provider.name()), reason);
        match provider.method() {
            Method::Database(_) if self.unverified.is_some() => {
                of_row("the password does not match the hash in its row")
            }
            Method::Database(_) => of_row("the query returns no row"),
            _ => self.mismatch.clone().unwrap_or_else(unknown),
        }
    }

    /// The pool has verified the secret, or not.
    pub fn checked(&mut self, policy: &Policy, result: SecretResult) -> AttemptStep {
        let answer = match result {
            SecretResult::Busy if self.is_first_attempt() => return self.hold_up(policy),
            SecretResult::Busy => return AttemptStep::RefuseBusy,
            SecretResult::AddressMustWait => return self.hold_up(policy),
            SecretResult::Answered(answer) => answer,
            SecretResult::Correct(_) if self.unverified.is_some() => {
                ProviderAnswer::Success(self.unverified.take().expect("just seen"))
            }
            SecretResult::Correct(index) if self.is_admitted_by(index) => {
                self.digest = self.digest(policy, index);
                return self.accept_candidate(index);
            }
            SecretResult::Correct(_) => {
                self.note_wrong_secret();
                return self.skip(policy, withdrawn());
            }
            SecretResult::Wrong | SecretResult::Rehashed(_) => {
                self.note_wrong_secret();
                return self.skip(policy, self.wrong_secret());
            }
        };
        self.candidates.clear();
        self.provider_answered(policy, answer)
    }

    /// The current provider does not look at the secret, because others from the address of the client guess. A later one may
    /// know the client.
    pub(crate) fn hold_up(&mut self, policy: &Policy) -> AttemptStep {
        self.skip(policy, Mismatch::new(RefusalCode::TooManyFailures, HELD_UP))
    }

    /// Whether a provider has not looked at the secret.
    pub(crate) fn is_held_up(&self) -> bool {
        self.answers
            .iter()
            .any(|one| matches!(&one.answer, ProviderAnswer::Skipped(reason) if &**reason == HELD_UP))
    }

    /// The stored credentials by which the secret of the client is being verified.
    pub fn credentials(&self) -> impl Iterator<Item = &CredentialId> {
        self.candidates.iter().filter_map(|candidate| match candidate {
            Candidate::Credential(found, _) => Some(&found.id),
            Candidate::File(_) => None,
        })
    }

    /// Follows a changed credential while a password is verified by it. If it is withdrawn, the password no longer counts.
    pub fn follow_credential(&mut self, id: &CredentialId, now: Option<&FoundCredential>) {
        if let Some(disabled) = &mut self.disabled {
            disabled.follow(id, now);
        }
        for candidate in &mut self.candidates {
            if let Candidate::Credential(found, _) = candidate
                && found.id == *id
            {
                match now.filter(|now| now.is_successor_of(found)) {
                    Some(now) => **found = now.clone(),
                    None => found.credential.disabled = true,
                }
            }
        }
    }

    /// Asks the providers from the current one on, until one has to wait or decides.
    fn ask(&mut self, policy: &Policy) -> AttemptStep {
        while let Some(provider) = self.providers.get(self.current).map(Arc::clone) {
            let Login { client_id, user, password, certificate, scram } = &self.login;
            let lacks = |reason: &'static str| {
                (ProviderAnswer::Skipped(reason.into()), RefusalCause::from(RefusalCode::NoCredentials))
            };
            let own = |answer| {
                let cause = cause_of_answer(&provider, &answer);
                (answer, cause)
            };
            let (answer, cause) = match provider.method() {
                Method::Scram(settings) => match scram {
                    Some(scram) if settings.offers(scram.mechanism()) => return AttemptStep::FindCredentials,
                    _ => lacks("the client does not use this mechanism"),
                },
                _ if scram.is_some() => lacks("the client authenticates by SCRAM"),
                Method::Basic(_) if password.is_none() && !policy.has_passwordless() => lacks(NO_PASSWORD),
                Method::Basic(_) => return AttemptStep::FindCredentials,
                Method::Certificate => match certificate {
                    Some(certificate) => own(policy.admit_certificate(certificate, client_id)),
                    None => lacks("the client has presented no certificate"),
                },
                Method::Token(tokens) => match tokens.find(user.as_deref(), password.as_deref()) {
                    Some(token) => {
                        let (token, user, client_id) = (token.into(), user.clone(), Arc::clone(client_id));
                        let check = TokenCheck {
                            provider: Arc::clone(&provider),
                            token,
                            user,
                            client_id,
                            now: self.now,
                        };
                        return AttemptStep::Check(Secret::Token(Box::new(check)));
                    }
                    None => lacks("the client has sent no token"),
                },
                Method::Service(service) => {
                    let common_name = certificate.as_ref().and_then(|shown| shown.names.first()?.as_deref());
                    let (user, password) = (user.as_deref(), password.as_deref());
                    match service.body(Shown { client_id, user, password, common_name }) {
                        Some(body) => return self.login.ask(&provider, body),
                        None => own(ProviderAnswer::Skipped("the password is not valid UTF-8".into())),
                    }
                }
                Method::Database(_) if password.is_none() => lacks(NO_PASSWORD),
                Method::Database(database) => {
                    self.is_for_client_id |= database.checks_client_id;
                    return self.login.ask(&provider, Vec::new());
                }
                Method::Unusable(reason) => own(ProviderAnswer::Unavailable(reason.clone())),
            };
            if let Some(step) = self.answered(answer, cause) {
                return step;
            }
        }
        let is_nameless = self.user().is_none() && self.login.password.is_none();
        match policy.admit_anonymous() {
            Admission::Anonymous if is_nameless => self.accept_anonymous(),
            _ => AttemptStep::Refuse,
        }
    }

    /// Notes the answer of the current provider. `None`: the next one is to be asked.
    fn answered(&mut self, mut answer: ProviderAnswer, cause: RefusalCause) -> Option<AttemptStep> {
        let provider = self.providers.get(self.current).map(Arc::clone);
        let mut step = None;
        match (&provider, &answer) {
            (Some(provider), ProviderAnswer::Success(identity)) => {
                let client_id = Arc::clone(&self.login.client_id);
                match Principal::of_provider(provider, (**identity).clone(), client_id) {
                    Ok(principal) => {
                        self.note(answer, cause);
                        return Some(self.accept(principal.into()));
                    }
                    Err(fault) => {
                        answer = ProviderAnswer::Failure(fault.into());
                        step = Some(AttemptStep::Refuse);
                    }
                }
            }
            (Some(_), ProviderAnswer::Skipped(_)) => {}
            (Some(provider), ProviderAnswer::Unavailable(_)) if provider.is_optional() => {}
            // The password file is the only provider that is asked about its users.
            _ => step = Some(AttemptStep::Refuse),
        }
        self.note(answer, cause);
        self.current += usize::from(step.is_none());
        step
    }

    /// Notes the answer of the current provider, which ends the attempt.
    pub(crate) fn refuse(&mut self, answer: ProviderAnswer, cause: RefusalCause) -> AttemptStep {
        self.note(answer, cause);
        AttemptStep::Refuse
    }

    fn note(&mut self, answer: ProviderAnswer, cause: RefusalCause) {
        let provider = self.providers.get(self.current);
        let provider = provider.map_or_else(|| PASSWORD_FILE.into(), |provider| Arc::clone(provider.name()));
        count_provider_answer(&provider, answer.result());
        self.answers.push(Answered { provider, answer, cause });
    }

    fn check_password(&self) -> AttemptStep {
        let hashes = self.candidates.iter().filter_map(Candidate::password).map(Arc::clone).collect();
        AttemptStep::Check(Secret::Password { hashes, password: self.login.password.clone() })
    }

    /// Whether the candidate with this index is still valid: a stored credential may have changed since the CONNECT.
    fn is_admitted_by(&self, index: usize) -> bool {
        self.candidates.get(index).is_some_and(|candidate| candidate.admits(&self.login))
    }

    fn accept_candidate(&mut self, index: usize) -> AttemptStep {
        let provider = self.providers.get(self.current).map_or(PASSWORD_FILE, |provider| provider.name());
        count_provider_answer(provider, "success");
        let candidate = self.candidates.swap_remove(index);
        self.rehash = candidate.rehash(&self.login);
        self.accept(candidate.into_principal(&self.login).into())
    }

    /// Accepts a client that has shown who it is, unless a stored credential with its names is disabled.
    fn accept(&mut self, principal: Box<Principal>) -> AttemptStep {
        let Some(disabled) = &self.disabled else { return AttemptStep::Accept(principal) };
        let ids = CredentialId::candidates(principal.user.as_deref(), &self.login.client_id);
        if !disabled.knows(&ids) {
            self.identified = Some(principal);
            return AttemptStep::FindCredentials;
        }
        match disabled.first_of(&ids).map(Mismatch::disabled) {
            Some(Mismatch { cause, reason }) => {
                self.refuse_identified(ProviderAnswer::Failure(reason.into()), cause)
            }
            None => AttemptStep::Accept(principal),
        }
    }

    /// Refuses a client whom a provider has accepted, so the answer is not that of the provider.
    fn refuse_identified(&mut self, answer: ProviderAnswer, cause: RefusalCause) -> AttemptStep {
        // A success has no reason, and operators would take it for the answer that has decided.
        self.answers.retain(|said| !matches!(said.answer, ProviderAnswer::Success(_)));
        self.answers.push(Answered { provider: "access".into(), answer, cause });
        AttemptStep::Refuse
    }

    fn accept_anonymous(&self) -> AttemptStep {
        AttemptStep::Accept(Box::new(Principal::anonymous(Arc::clone(&self.login.client_id))))
    }
}

fn withdrawn() -> Mismatch {
    Mismatch::new(RefusalCode::AccessWithdrawn, "the user was changed while its password was checked")
}
