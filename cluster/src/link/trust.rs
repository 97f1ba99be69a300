//! The credentials that a link uses at present, and what an operator is told about them.

use std::error::Error;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use quinn::crypto::rustls::QuicClientConfig;
use tokio::sync::watch;
use tracing::{error, info};

use super::net::TrustReport;
use super::stream::{ConnectionFailure, Refuser};
use super::tls::{Certificates, Credentials, TlsError};

/// The source of a link's certificates, and what was last loaded from it.
pub(super) struct Trust {
    pub certificates: Certificates,
    credentials: watch::Sender<Credentials>,
    /// Why the files have not been loaded since their last change.
    reload_failure: Mutex<Option<String>>,
    /// Whether a check of the files does not return.
    is_hanging: AtomicBool,
}

impl Trust {
    pub(super) fn new(certificates: Certificates, credentials: Credentials) -> Self {
        log_loaded(&certificates, &credentials);
        Self {
            certificates,
            credentials: watch::Sender::new(credentials),
            reload_failure: Mutex::default(),
            is_hanging: AtomicBool::new(false),
        }
    }

    /// TLS settings for a new outgoing connection.
    pub(super) fn client(&self) -> Arc<QuicClientConfig> {
        self.credentials.borrow().client.clone()
    }

    /// Uses newly loaded credentials. That closes the connections of a removed link key.
    pub(super) fn replace(&self, credentials: Credentials) {
        log_loaded(&self.certificates, &credentials);
        self.credentials.send_replace(credentials);
        *self.reload_failure.lock().unwrap_or_else(PoisonError::into_inner) = None;
    }

    /// Notes that changed files cannot be loaded.
    pub(super) fn reload_failed(&self, error: &TlsError) {
        let what = self.noun();
        error!(
            error = error as &dyn Error,
            "cluster link: cannot load the new {what}, the old ones stay in use"
        );
        let cause = error.source().map(|source| format!(": {source}")).unwrap_or_default();
        *self.reload_failure.lock().unwrap_or_else(PoisonError::into_inner) =
            Some(format!("its old {what} stay in use, because it {}{cause}", unusable(error)));
    }

    /// Notes that a check of the files does not return, or has returned at last.
    pub(super) fn set_hanging(&self, is_hanging: bool) {
        self.is_hanging.store(is_hanging, Ordering::Relaxed);
        if let Some(hang) = self.hang() {
            error!("cluster link: {hang}");
        }
    }

    fn hang(&self) -> Option<String> {
        self.is_hanging.load(Ordering::Relaxed).then(|| {
            let paths: Vec<_> =
                self.certificates.paths().iter().map(|path| path.display().to_string()).collect();
            format!("its old {} stay in use, because a read of {} hangs", self.noun(), paths.join(" or "))
        })
    }

    fn noun(&self) -> &'static str {
        if matches!(self.certificates, Certificates::Files(_)) { "certificates" } else { "link keys" }
    }

    /// Waits until the link key that has admitted `connection` is removed, which may have happened during its handshake.
    pub(super) async fn revoked(&self, connection: &quinn::Connection) {
        let mut changes = self.credentials.subscribe();
        // The sender is in `self`, so the wait cannot fail.
        let _ = changes.wait_for(|credentials| credentials.has_revoked(connection)).await;
    }

    /// The report without the refusals, which the peers know.
    pub(super) fn report(&self) -> TrustReport {
        let credentials = self.credentials.borrow();
        let reload_failure = self.reload_failure.lock().unwrap_or_else(PoisonError::into_inner).clone();
        // The advice about keys tells the operator to pass their file, which the generated key does not need.
        let is_generated = matches!(self.certificates, Certificates::LoopbackKey(_));
        TrustReport {
            key_ids: if is_generated { Vec::new() } else { credentials.key_ids.clone() },
            fault: self
                .hang()
                .or(reload_failure)
                .or_else(|| credentials.flaw.as_ref().map(ToString::to_string)),
            refusals: Vec::new(),
        }
    }

    /// A failure in words, with the likely cause of a refused certificate.
    pub(super) fn explain(&self, failure: &ConnectionFailure) -> String {
        let ConnectionFailure::Untrusted(refuser) = failure else { return failure.to_string() };
        let credentials = self.credentials.borrow();
        let cause = match (&self.certificates, refuser) {
            (Certificates::Key(_), Refuser::ThisNode) => {
                format!("it does not sign with the link key {}", credentials.key_ids.join(" or "))
            }
            (Certificates::Key(_), Refuser::Peer) => {
                format!("it lacks the link key {}", credentials.key_ids[0])
            }
            (Certificates::Files(files), Refuser::ThisNode) => {
                format!("its certificate is not signed by a CA in {}", files.ca.display())
            }
            (Certificates::Files(files), Refuser::Peer) => {
                format!("its cluster.tls.ca lacks the CA of {}, or it uses a link key", files.cert.display())
            }
            (Certificates::LoopbackKey(path), _) => format!(
                "it does not use the link key in {}; start all nodes as the same user, or give them the same --link-key-file",
                path.display()
            ),
        };
        format!("{failure}: {cause}")
    }
}

/// The end of a sentence whose subject is the node.
fn unusable(error: &TlsError) -> String {
    match error {
        TlsError::File { .. } | TlsError::Content { .. } => error.to_string(),
        _ => "cannot use the new ones".to_owned(),
    }
}

fn log_loaded(certificates: &Certificates, credentials: &Credentials) {
    let ids = credentials.key_ids.join(", and also trusting ");
    match certificates {
        Certificates::LoopbackKey(path) => {
            info!("cluster link: using the link key {ids} in {}", path.display())
        }
        Certificates::Key(_) => info!("cluster link: using the link key {ids}"),
        Certificates::Files(_) => {}
    }
    if let Some(flaw) = &credentials.flaw {
        error!("cluster link: {flaw}");
    }
}
