//! Where clients of this program connect, and how: address, transport, user name and password.

use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::path::PathBuf;
use std::sync::Arc;

use clap::Args;
use rustls::pki_types::ServerName;

use crate::transport::{Layer, Transport, TransportConfig};
use crate::wire::Login;

/// Arguments of commands whose clients connect to a running broker.
#[derive(Args, Clone, Debug, Default)]
pub struct ClientArgs {
    /// Transport for MQTT
    #[arg(long, value_enum, default_value_t)]
    pub transport: Transport,
    /// CA certificate that verifies the broker's certificate, for TLS
    #[arg(long, value_name = "FILE")]
    pub ca: Option<PathBuf>,
    /// User name of all clients
    #[arg(long, value_name = "NAME", requires = "password_file")]
    pub user: Option<String>,
    /// File with the password of the user
    #[arg(long, value_name = "FILE", requires = "user")]
    pub password_file: Option<PathBuf>,
}

impl ClientArgs {
    /// Reads the files that the arguments name.
    ///
    /// # Errors
    /// [`io::Error`] that names the file, if one cannot be used. The caller reports it.
    pub fn access(&self) -> io::Result<Arc<ClientAccess>> {
        let transport = TransportConfig::new(self.transport, self.ca.as_deref())?;
        let login = match (&self.user, &self.password_file) {
            (Some(user), Some(path)) => {
                let password = std::fs::read_to_string(path).map_err(|error| {
                    io::Error::new(error.kind(), format!("cannot read {}: {error}", path.display()))
                })?;
                // Editors and `echo` end a file with a line break.
                Some(Login {
                    user: user.clone(),
                    password: password.trim_end_matches(['\r', '\n']).to_owned(),
                })
            }
            _ => None,
        };
        Ok(Arc::new(ClientAccess { transport, login }))
    }

    /// The arguments as words of a command line, each with a space in front.
    pub fn words(&self) -> String {
        let transport = match self.transport {
            Transport::Tcp => String::new(),
            Transport::Tls => " --transport tls".to_owned(),
            Transport::WebSocket => " --transport websocket".to_owned(),
        };
        let path = |path: &Option<PathBuf>| path.as_ref().map(|path| path.display().to_string());
        let options = [
            ("ca", path(&self.ca)),
            ("user", self.user.clone()),
            ("password-file", path(&self.password_file)),
        ];
        let given = options.into_iter().filter_map(|(name, value)| Some(format!(" --{name} {}", value?)));
        transport + &given.collect::<String>()
    }
}

/// How clients get into a cluster.
#[derive(Debug, Default)]
pub struct ClientAccess {
    transport: TransportConfig,
    login: Option<Login>,
}

impl ClientAccess {
    /// Access of one user over TCP.
    pub fn of_user(user: &str, password: &str) -> ClientAccess {
        let login = Login { user: user.to_owned(), password: password.to_owned() };
        ClientAccess { transport: TransportConfig::default(), login: Some(login) }
    }
}

/// MQTT address of a node, and how clients get in there.
#[derive(Clone, Debug)]
pub struct Endpoint {
    /// The address.
    pub address: SocketAddr,
    /// Name that the certificate of the node must have.
    name: ServerName<'static>,
    access: Arc<ClientAccess>,
}

impl From<SocketAddr> for Endpoint {
    /// A listener for MQTT over TCP that lets in clients without a user name.
    fn from(address: SocketAddr) -> Endpoint {
        Endpoint::new(address, &Arc::default())
    }
}

impl Endpoint {
    /// An endpoint whose certificate has the IP address.
    pub fn new(address: SocketAddr, access: &Arc<ClientAccess>) -> Endpoint {
        Endpoint { address, name: address.ip().into(), access: Arc::clone(access) }
    }

    /// Looks a host up: a name or an IP address.
    ///
    /// # Errors
    /// [`io::Error`] if it has no address. The caller reports it.
    pub fn resolve((host, port): (&str, u16), access: &Arc<ClientAccess>) -> io::Result<Endpoint> {
        let host = host.trim_matches(['[', ']']);
        let found = (host, port).to_socket_addrs().map(|mut found| found.next());
        let found = found.map_err(|error| io::Error::new(error.kind(), format!("{host}: {error}")))?;
        let address = found.ok_or_else(|| io::Error::other(format!("{host} has no address")))?;
        let endpoint = Endpoint::new(address, access);
        // No certificate has a name that is not valid.
        let name = ServerName::try_from(host.to_owned()).unwrap_or_else(|_| endpoint.name.clone());
        Ok(Endpoint { name, ..endpoint })
    }

    /// The layer of a new connection. `None`: MQTT directly over TCP.
    ///
    /// # Errors
    /// [`io::Error`] if TLS cannot begin. The caller reports it.
    pub fn layer(&self) -> io::Result<Option<Layer>> {
        self.access.transport.layer(&self.name)
    }

    /// User name and password of each client.
    pub fn login(&self) -> Option<&Login> {
        self.access.login.as_ref()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_is_the_file_without_its_line_break() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), "two words \n").unwrap();
        let args = ClientArgs {
            user: Some("ann".to_owned()),
            password_file: Some(file.path().to_owned()),
            ..ClientArgs::default()
        };
        let access = args.access().unwrap();
        let login = access.login.as_ref().unwrap();
        assert_eq!((login.user.as_str(), login.password.as_str()), ("ann", "two words "));
        assert_eq!(args.words(), format!(" --user ann --password-file {}", file.path().display()));
        assert!(!format!("{access:?}").contains("two words"));
    }

    #[test]
    fn a_host_is_a_name_or_an_address() {
        for host in ["127.0.0.1", "[::1]", "localhost"] {
            let endpoint = Endpoint::resolve((host, 1883), &Arc::default()).unwrap();
            assert!(endpoint.address.ip().is_loopback() && endpoint.address.port() == 1883, "{host}");
        }
        assert!(Endpoint::resolve(("no.such.host.invalid", 1), &Arc::default()).is_err());
    }
}
