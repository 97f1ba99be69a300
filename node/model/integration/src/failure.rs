//! Failures of a target, in the classes that decide about retries, and the steps of a connection test.

use std::time::Duration;

use serde::Serialize;
use tokio::time::Instant;
use utoipa::ToSchema;

/// The class of a failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailureKind {
    /// The target cannot be reached or is overloaded. All messages wait.
    Unavailable,
    /// The target refuses this integration, or this node refuses the target. All messages wait for an operator.
    Misconfigured,
    /// At least one message of the batch will never be accepted.
    Refused,
    /// The cause may be the target or a message.
    Unclear,
}

/// A failed attempt.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub struct Failure {
    /// Its class.
    pub kind: FailureKind,
    /// A sentence for the operator. It contains no secret, query or payload, so it may be logged.
    pub reason: String,
    /// The HTTP status or Kafka error code, if the target answered.
    pub status: Option<u16>,
    /// The delay that the target asks for. The caller limits it.
    pub retry_after: Option<Duration>,
    /// The class blames the target, but one message can cause this failure too: a timeout, or 403 of a firewall.
    pub may_be_poison: bool,
    /// The first 200 bytes of the answer. They may repeat the payload: show them only with the right `payloads`.
    pub body: Option<String>,
    /// What makes it the same error as another one, if `reason` has values that differ from message to message.
    pub code: Option<String>,
}

impl Failure {
    /// A failure without an answer of the target.
    pub fn new(kind: FailureKind, reason: impl Into<String>) -> Self {
        Self {
            kind,
            reason: reason.into(),
            status: None,
            retry_after: None,
            may_be_poison: false,
            body: None,
            code: None,
        }
    }

    /// A failure of the class [`FailureKind::Unavailable`].
    pub fn unavailable(reason: impl Into<String>) -> Self {
        Self::new(FailureKind::Unavailable, reason)
    }

    /// A failure of the class [`FailureKind::Misconfigured`].
    pub fn misconfigured(reason: impl Into<String>) -> Self {
        Self::new(FailureKind::Misconfigured, reason)
    }

    /// A failure of the class [`FailureKind::Refused`].
    pub fn refused(reason: impl Into<String>) -> Self {
        Self::new(FailureKind::Refused, reason)
    }

    /// Failures with the same identity are the same error.
    pub fn identity(&self) -> &str {
        self.code.as_deref().unwrap_or(&self.reason)
    }

    /// The same with the answer in its reason. Only a dead letter, which has the payload anyway, may show that.
    pub fn with_answer(mut self) -> Self {
        if let Some(body) = &self.body {
            self.reason = format!("{}: {body}", self.reason);
        }
        self
    }
}

/// A setting that cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{field}`: {reason}")]
pub struct InvalidSetting {
    /// Name of the setting, such as `tls.ca_file`.
    pub field: String,
    /// The mistake. It does not repeat the value, which may contain a secret.
    pub reason: String,
}

impl InvalidSetting {
    /// A mistake in this setting.
    pub fn new(field: impl Into<String>, reason: impl Into<String>) -> Self {
        Self { field: field.into(), reason: reason.into() }
    }
}

/// One step of a connection test.
#[derive(Clone, Debug, Serialize, ToSchema)]
pub struct Step {
    /// Its name: `resolve`, `connect`, `tls`, `login`, `metadata`, `database`, `table`, `positions` or `send`.
    pub step: &'static str,
    /// Its duration.
    pub seconds: f64,
    /// Why the step failed.
    #[schema(required)]
    pub error: Option<String>,
}

/// The steps of a connection so far.
#[derive(Debug, Default)]
pub struct Steps(pub Vec<Step>);

impl Steps {
    /// Runs a step for at most `timeout`, and records its duration and result.
    ///
    /// # Errors
    /// The [`Failure`] of the step, or [`FailureKind::Unavailable`] after the timeout.
    pub async fn run<T>(
        &mut self,
        step: &'static str,
        timeout: Duration,
        work: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        let start = Instant::now();
        let late = |_| Err(Failure::unavailable(format!("timeout: `{step}` took more than {timeout:?}")));
        let result = tokio::time::timeout(timeout, work).await.unwrap_or_else(late);
        let error = result.as_ref().err().map(ToString::to_string);
        self.0.push(Step { step, seconds: start.elapsed().as_secs_f64(), error });
        result
    }
}
