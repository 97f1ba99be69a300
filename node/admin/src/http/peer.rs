//! The connection on which a request came.

use std::net::SocketAddr;

use axum::http::StatusCode;
use holdfast_node_api::answer::PLAIN_LOGIN;

use super::problem::Problem;

/// The other end of a connection.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Peer {
    pub(crate) address: SocketAddr,
    /// Whether the connection uses TLS.
    pub(crate) is_secure: bool,
}

impl Peer {
    /// Whether it is on this machine.
    pub(crate) fn is_local(self) -> bool {
        self.address.ip().to_canonical().is_loopback()
    }

    /// Checks that a password or token may be sent on the connection. `plain_login` is the setting `http.plain_login`.
    ///
    /// # Errors
    /// [`Problem`] with status 403 if others could read it.
    pub(crate) fn check_password_transport(self, plain_login: bool) -> Result<(), Problem> {
        if self.is_secure || self.is_local() || plain_login {
            return Ok(());
        }
        let detail = "a password or token would cross the network in clear text: set `http.tls = true` and use https://, or \
                      allow it with `http.plain_login = true`";
        Err(Problem::new(StatusCode::FORBIDDEN, detail).with_code(PLAIN_LOGIN))
    }
}
