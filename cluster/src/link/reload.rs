//! Loads the link key or the certificates again when their files change.
//!
//! Invariant: the thread of the link touches no file. One on a share that hangs would cut the node off.

use std::sync::Arc;
use std::time::Duration;

use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};
use tracing::info;

use super::handshake;
use super::shared::Shared;
use super::tls::{Credentials, FileVersions};

/// Time after which a check of the files is reported as hanging.
const HANGS_AFTER: Duration = Duration::from_secs(5);

/// Settings for incoming connections.
pub(super) fn server_config(credentials: &Credentials) -> quinn::ServerConfig {
    let mut config = quinn::ServerConfig::with_crypto(credentials.server.clone());
    // A NAT may give the dialing node another port at any time.
    config.transport_config(handshake::transport_config()).migration(true);
    config
}

/// Checks the files again and again, one check at a time. `in_use` are the versions of the files that were loaded.
pub(super) async fn follow_files(shared: Arc<Shared>, interval: Duration, mut in_use: FileVersions) {
    loop {
        sleep(interval).await;
        let certificates = shared.trust.certificates.clone();
        let old = in_use.clone();
        // A thread that hangs must not keep the endpoint open, so it gets nothing of `shared`.
        let mut check = spawn_blocking(move || {
            let versions = certificates.file_versions();
            (versions != old).then(|| (versions, certificates.load()))
        });
        let checked = if let Ok(checked) = timeout(HANGS_AFTER, &mut check).await {
            checked
        } else {
            shared.trust.set_hanging(true);
            let checked = check.await;
            shared.trust.set_hanging(false);
            checked
        };
        match checked {
            Ok(None) => {}
            Ok(Some((versions, Ok(credentials)))) => {
                in_use = versions;
                shared.endpoint.set_server_config(Some(server_config(&credentials)));
                shared.trust.replace(credentials);
                info!("cluster link: loaded the new certificates");
            }
            Ok(Some((_, Err(error)))) => {
                // The next check tries again: the cause may lie outside the files, such as the permissions of their folder.
                in_use.clear();
                shared.trust.reload_failed(&error);
            }
            // The link is being dropped.
            Err(_) => return,
        }
    }
}
