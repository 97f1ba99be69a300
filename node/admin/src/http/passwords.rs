//! Hashing of administrators' passwords, on another thread than that of the HTTP server.

use std::collections::HashSet;
use std::net::IpAddr;
use std::sync::{Arc, LazyLock, Mutex, PoisonError};
use std::time::Duration;

use axum::http::StatusCode;
use holdfast_node_access::PasswordHash;
use tokio::sync::Semaphore;

use super::problem::Problem;
use crate::simulation::spawn_blocking;

/// Bytes of a password.
const PASSWORD_BYTES_MIN: usize = 8;
const PASSWORD_BYTES_MAX: usize = 1_024;
/// Time that a request waits for those before it.
const WAIT_MAX: Duration = Duration::from_secs(10);

/// Hash that is verified for unknown names, so that they take as long as known ones.
static UNKNOWN: LazyLock<Option<PasswordHash>> = LazyLock::new(|| PasswordHash::of_chosen(b"").ok());

/// Hashes one password at a time. Whoever guesses passwords can therefore use one core at most, and only a few guesses a
/// second are possible for all together.
#[derive(Debug)]
pub struct PasswordHasher {
    turn: Arc<Semaphore>,
    /// Addresses from which a password is being checked.
    checked: Mutex<HashSet<IpAddr>>,
}

/// The check of a password from one address.
struct Check<'a> {
    hasher: &'a PasswordHasher,
    from: IpAddr,
}

impl Drop for Check<'_> {
    fn drop(&mut self) {
        self.hasher.checked.lock().unwrap_or_else(PoisonError::into_inner).remove(&self.from);
    }
}

impl Default for PasswordHasher {
    fn default() -> Self {
        Self { turn: Arc::new(Semaphore::new(1)), checked: Mutex::default() }
    }
}

/// Whether a stored hash is that of this password. It is for a caller who may replace the password, so no failure is counted.
pub(crate) async fn is_hash_of(hash: &str, password: &str) -> bool {
    let Ok(hash) = holdfast_node_access::PasswordHash::parse(hash) else { return false };
    let password = password.to_owned();
    spawn_blocking(move || hash.verify(password.as_bytes())).await.unwrap_or(false)
}

impl PasswordHasher {
    /// Hashes a new password.
    ///
    /// # Errors
    /// [`Problem`] if it is too short or too long, or too many requests wait.
    pub(crate) async fn hash(&self, password: String) -> Result<String, Problem> {
        if !(PASSWORD_BYTES_MIN..=PASSWORD_BYTES_MAX).contains(&password.len()) {
            let detail = format!("a password needs from {PASSWORD_BYTES_MIN} to {PASSWORD_BYTES_MAX} bytes");
            return Err(Problem::bad_request(detail).with_code("password"));
        }
        let hash = self.run(move || PasswordHash::of_chosen(password.as_bytes())).await?;
        hash.map(|hash| hash.to_text())
            .map_err(|_| Problem::unavailable("the system's random number generator failed"))
    }

    /// Whether `password` belongs to `hash`. `None`: there is no such administrator. Of each address one password is checked at a
    /// time, so that whoever guesses keeps nobody else from logging in.
    ///
    /// # Errors
    /// [`Problem`] if another one from this address is being checked, or too many requests wait.
    pub(crate) async fn verify(
        &self,
        hash: Option<String>,
        password: String,
        from: IpAddr,
    ) -> Result<bool, Problem> {
        if password.len() > PASSWORD_BYTES_MAX {
            return Ok(false);
        }
        if !self.checked.lock().unwrap_or_else(PoisonError::into_inner).insert(from) {
            return Err(busy("another password from this address is being checked; try again"));
        }
        let _check = Check { hasher: self, from };
        self.run(move || match hash.and_then(|hash| PasswordHash::parse(&hash).ok()) {
            Some(hash) => hash.verify(password.as_bytes()),
            None => {
                // Only its time counts.
                let _ = UNKNOWN.as_ref().is_some_and(|hash| hash.verify(password.as_bytes()));
                false
            }
        })
        .await
    }

    async fn run<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> Result<T, Problem> {
        let late = || busy("too many passwords are being checked; try again later");
        let turn = tokio::time::timeout(WAIT_MAX, Arc::clone(&self.turn).acquire_owned()).await;
        let turn = turn.map_err(|_| late())?.map_err(|_| late())?;
        let done = spawn_blocking(move || {
            let result = work();
            // Held until the end also if the client has gone away.
            drop(turn);
            result
        });
        done.await.map_err(|_| Problem::unavailable("the node is stopping"))
    }
}

fn busy(detail: &'static str) -> Problem {
    Problem::new(StatusCode::TOO_MANY_REQUESTS, detail).with_code("busy")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_is_verified_and_a_short_one_is_refused() {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        runtime.block_on(async {
            let hasher = PasswordHasher::default();
            let hash = hasher.hash("sea-weed".to_owned()).await.expect("long enough");
            assert!(hash.starts_with("$argon2id$"), "{hash}");
            let verify = async |hash: Option<&str>, password: &str| {
                let from = [192, 0, 2, 7].into();
                hasher.verify(hash.map(str::to_owned), password.to_owned(), from).await.expect("nobody waits")
            };
            assert!(verify(Some(&hash), "sea-weed").await);
            assert!(!verify(Some(&hash), "Sea-weed").await);
            assert!(!verify(None, "").await, "the password of the hash for unknown names");
            let login = |last: u8| hasher.verify(None, "sea-weed".to_owned(), [192, 0, 2, last].into());
            let (first, second, other) = tokio::join!(login(7), login(7), login(8));
            assert!(first.is_ok() && other.is_ok());
            assert_eq!(second.expect_err("one at a time").status(), StatusCode::TOO_MANY_REQUESTS);
            for wrong in ["short", &"x".repeat(1_025)] {
                let problem = hasher.hash(wrong.to_owned()).await.expect_err(wrong);
                assert_eq!(problem.status(), StatusCode::BAD_REQUEST);
            }
        });
    }
}
