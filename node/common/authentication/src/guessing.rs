//! What the secrets that a node has seen before mean for an attempt: known ones pass, and guesses slow their address down.

use holdfast_node_access::logins::{Logins, Stranger};
use holdfast_node_access::{Policy, ProviderAnswer, RefusalCode};
use holdfast_node_channel::SecretResult;

use crate::attempt::{Attempt, HELD_UP};
use crate::step::{AttemptStep, Recalled};

/// Time from the first packet to the refusal, or a multiple of it if the check took longer. Unit: milliseconds.
pub const REFUSAL_INTERVAL: u64 = 250;
/// The same for a client whose address had guessed too often when it came. What happens later must not count, because
/// secrets that come at once are verified in an order that shows which names exist.
pub const GUESSER_INTERVAL: u64 = 1_000;

/// A client that authenticates, and what its node remembers.
#[derive(Clone, Copy)]
pub struct GuessLimit<'a> {
    /// The memory of the node.
    pub logins: &'a Logins,
    /// The client.
    pub client: Stranger,
    /// Group time, ms.
    pub now: u64,
}

impl GuessLimit<'_> {
    /// Accepts a password that was verified before without another check, here or on another node. If the address of the client
    /// guesses secrets, unknown ones are not looked at. A client whose secret is known need not wait: one of its neighbours may guess.
    /// Neither need the first attempt of a known user.
    ///
    /// Returns the next step, and the client if its secret is unknown.
    pub fn recall(
        self,
        attempt: &mut Attempt,
        policy: &Policy,
        mut step: AttemptStep,
    ) -> (AttemptStep, Option<Stranger>) {
        loop {
            let recalled = match step {
                // The limit of the address waits for the proof: only the credentials say whether it is a first attempt.
                AttemptStep::FindCredentials if self.scram_must_wait(attempt) => Recalled::Nothing,
                AttemptStep::Check(_) | AttemptStep::Ask(_) => {
                    attempt.recall(policy, |digest| self.logins.was_verified(digest, self.now))
                }
                _ => return (step, None),
            };
            step = match recalled {
                Recalled::Password(index) => attempt.checked(policy, SecretResult::Correct(index)),
                Recalled::Nothing if !self.must_wait(attempt) => return (step, Some(self.client)),
                Recalled::Nothing if self.begin_first_attempt(attempt) => {
                    return (step, Some(Stranger { is_first_attempt: true, ..self.client }));
                }
                Recalled::Nothing => attempt.hold_up(policy),
                Recalled::Client => return (step, None),
            };
        }
    }

    fn begin_first_attempt(self, attempt: &mut Attempt) -> bool {
        let credentials = attempt.candidate_ids();
        let has_begun = self.logins.begin_first_attempt(self.client, &credentials);
        if has_begun {
            attempt.first_for.extend(credentials);
        }
        has_begun
    }

    /// Verifies a SCRAM proof. The limit is checked again, because a client may collect many challenges before it answers one.
    pub fn challenge_answered(self, attempt: &mut Attempt, message: &[u8]) -> AttemptStep {
        if self.must_wait(attempt) {
            let credentials = attempt.candidate_ids();
            if !self.logins.is_first_attempt(self.client, &credentials) {
                return attempt
                    .refuse(ProviderAnswer::Skipped(HELD_UP.into()), RefusalCode::TooManyFailures.into());
            }
            attempt.first_for = credentials;
        }
        attempt.challenge_answered(message)
    }

    /// Whether an unknown secret of this attempt is refused without a check, unless it is a first attempt.
    pub fn must_wait(self, attempt: &Attempt) -> bool {
        // A first attempt does not count against its address, so no later provider may check it when the limit has passed.
        attempt.is_first_attempt() || self.logins.must_wait(self.client) || self.scram_must_wait(attempt)
    }

    fn scram_must_wait(self, attempt: &Attempt) -> bool {
        attempt.scram_names().is_some_and(|names| self.logins.scram_must_wait(self.client, names))
    }

    /// Counts a refused attempt, if it may have been a new guess.
    pub fn count_refusal(self, attempt: &Attempt) {
        if !attempt.wrong_for.is_empty() {
            let client = Stranger { is_first_attempt: attempt.is_first_attempt(), ..self.client };
            self.logins.credentials_failed(client, &attempt.wrong_for);
        }
        if attempt.is_first_attempt() {
            // It must not count against the address: an unknown name would not, and the length of the wait would tell them apart.
            self.logins.end_first_attempt(self.client, &attempt.first_for);
            return;
        }
        if attempt.is_held_up() || !attempt.has_guessed() {
            return;
        }
        if let Some(names) = attempt.scram_names() {
            self.logins.scram_failed(self.client, names);
        } else if self.logins.is_new_guess(self.client, attempt.guess()) {
            self.logins.guessed(self.client);
        }
    }
}
