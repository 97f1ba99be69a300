//! The connection on which a request came.

use std::net::SocketAddr;

use axum::http::StatusCode;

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

    /// Checks that a password may be sent on the connection. `plain_login` is the setting `http.plain_login`.
    ///
    /// # Errors
    /// [`Problem`] with status 403 if others could read it.
    pub(crate) fn check_password_transport(self, plain_login: bool) -> Result<(), Problem> {
        if self.is_secure || self.is_local() || plain_login {
            return Ok(());
        }
        let detail = "a password would cross the network in clear text: use https (http.tls), or allow it with \
                      http.plain_login";
        Err(Problem::new(StatusCode::FORBIDDEN, detail).with_code("plain_login"))
    }
}
