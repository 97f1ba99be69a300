//! The test of an integration on another node. It can take longer than a node waits for an answer, so the question is repeated.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use axum::http::StatusCode;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::context::answers::{IntegrationTest, TestState};
use crate::context::nodes::{NodeQuestion, RemoteTest, TestQuestion};
use crate::context::state::ApiState;
use crate::http::problem::Problem;

/// Time for which a question waits for the result. The node that asks waits two seconds.
const ANSWER_AFTER: Duration = Duration::from_secs(1);
/// Time for a whole test. The server ends a request after 30 seconds.
const TEST_MAX: Duration = Duration::from_secs(28);

/// Lets a node make a test, and returns its result.
pub(super) async fn test_at(
    api: &ApiState,
    node: u64,
    test: TestQuestion,
) -> Result<IntegrationTest, Problem> {
    let id =
        getrandom::u64().map_err(|_| Problem::unavailable("the system's random number generator failed"))?;
    let question = RemoteTest { id, test };
    let runner = format!("node {}, which runs the integration", api.name_of(node));
    let deadline = Instant::now() + TEST_MAX;
    while Instant::now() < deadline {
        let mut found = api.ask_members(Some(node), NodeQuestion::TestIntegration, question.clone()).await?;
        match found.answers.pop() {
            Some((_, TestState::Done(result))) => return Ok(result),
            Some((_, TestState::Refused { status, detail })) => {
                let status = StatusCode::from_u16(status).unwrap_or(StatusCode::BAD_REQUEST);
                return Err(Problem::new(status, format!("{detail} (on {runner})")));
            }
            Some((_, TestState::Running)) => {}
            // The answer may only be late. A node without a link is missing at once.
            None => tokio::time::sleep(ANSWER_AFTER).await,
        }
    }
    Err(Problem::unavailable(&format!("{runner}, has not finished the test in time")))
}

/// The tests that other nodes have asked this one for, by their ids.
#[derive(Default)]
pub(crate) struct RemoteTests(Mutex<BTreeMap<u64, watch::Receiver<TestState>>>);

impl RemoteTests {
    /// Runs `test` unless that with this id has begun, so that a repeated question sends no second message.
    pub(crate) async fn answer(
        self: &Arc<Self>,
        id: u64,
        test: impl Future<Output = Result<IntegrationTest, Problem>> + Send + 'static,
    ) -> TestState {
        let begin = || {
            let (result, state) = watch::channel(TestState::Running);
            let tests = Arc::clone(self);
            tokio::spawn(async move {
                result.send_replace(match test.await {
                    Ok(done) => TestState::Done(done),
                    Err(problem) => TestState::Refused {
                        status: problem.status().as_u16(),
                        detail: problem.detail().to_owned(),
                    },
                });
                tokio::time::sleep(TEST_MAX).await;
                tests.0.lock().unwrap_or_else(PoisonError::into_inner).remove(&id);
            });
            state
        };
        let mut state =
            self.0.lock().unwrap_or_else(PoisonError::into_inner).entry(id).or_insert_with(begin).clone();
        // The result is the only change, and without it the test still runs.
        let _ = tokio::time::timeout(ANSWER_AFTER, state.changed()).await;
        state.borrow().clone()
    }
}
