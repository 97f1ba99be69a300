//! The keys that sign the requests. Temporary ones are renewed before they expire.

use std::io;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime};

use super::http::{self, Failure};
use super::key_source::KeySource;

/// Keys are renewed this long before they expire, or after half of a shorter life.
const RENEWAL_MARGIN: Duration = Duration::from_secs(300);

pub(super) struct Keys {
    source: KeySource,
    last: Mutex<FetchedKeys>,
}

#[derive(Clone)]
struct FetchedKeys {
    credentials: rusty_s3::Credentials,
    /// `None`: the source names no end. It may still have one, as with a session token in a file.
    lifetime: Option<Lifetime>,
}

#[derive(Clone, Copy)]
struct Lifetime {
    renew_at: SystemTime,
    expires_at: SystemTime,
}

impl Keys {
    pub(super) fn load(source: KeySource) -> io::Result<Self> {
        let first =
            http::retry(|| FetchedKeys::fetch(&source)).map_err(|failure| io::Error::other(failure.cause))?;
        Ok(Self { source, last: Mutex::new(first) })
    }

    /// The keys for a request that is sent now. If their renewal fails, they are used until they expire.
    pub(super) fn current(&self) -> Result<rusty_s3::Credentials, Failure> {
        let lifetime = self.last().lifetime;
        if let Some(Lifetime { renew_at, expires_at }) = lifetime
            && SystemTime::now() >= renew_at
            && let Err(failure) = self.renew()
            && SystemTime::now() >= expires_at
        {
            return Err(Failure { cause: format!("the keys have expired, and {failure}"), ..failure });
        }
        Ok(self.last().credentials.clone())
    }

    /// Asks the source again. Returns whether it has other keys.
    pub(super) fn renew(&self) -> Result<bool, Failure> {
        let fetched = FetchedKeys::fetch(&self.source)?;
        let mut last = self.last();
        let has_changed = last.credentials != fetched.credentials;
        *last = fetched;
        Ok(has_changed)
    }

    fn last(&self) -> MutexGuard<'_, FetchedKeys> {
        self.last.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl FetchedKeys {
    fn fetch(source: &KeySource) -> Result<Self, Failure> {
        let keys = source.fetch()?;
        let credentials = match keys.session_token() {
            Some(token) => {
                rusty_s3::Credentials::new_with_token(keys.access_key_id(), keys.secret_access_key(), token)
            }
            None => rusty_s3::Credentials::new(keys.access_key_id(), keys.secret_access_key()),
        };
        let lifetime = keys.expiry().map(|expires_at| {
            let life = expires_at.duration_since(SystemTime::now()).unwrap_or_default();
            Lifetime { renew_at: expires_at - RENEWAL_MARGIN.min(life / 2), expires_at }
        });
        Ok(Self { credentials, lifetime })
    }
}
