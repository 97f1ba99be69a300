//! Certificates, user and rules of a secured cluster of local processes.

use std::fs;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use holdfast_chaos_net::endpoint::{ClientAccess, ClientArgs, Endpoint};
use holdfast_chaos_net::transport::Transport;
use holdfast_cluster::link::cert;
use holdfast_node_cli::client::ApiArgs;
use holdfast_node_cli::passwd;
use holdfast_node_cli::passwd::Change;

use super::local_api;
use super::process::Process;

/// User of all clients.
const USER: &str = "chaos";

/// Rules that allow what the clients of a storm do, and nothing else. A subscription to everything is granted in part.
const RULES: &str = "user chaos
topic readwrite plain/#
topic readwrite kept/#
topic readwrite twin/#
topic readwrite will/#
topic readwrite $audit/#
topic readwrite $jobs/#
topic readwrite $republish/#
topic read $dead_letter_shared/jobs/#
topic write $link/#
";

/// Files of the cluster, and the access of clients.
pub(super) struct Security {
    folder: PathBuf,
    access: Arc<ClientAccess>,
}

impl Security {
    /// Creates the files below `directory`.
    ///
    /// # Errors
    /// [`io::Error`] if one cannot be written. The caller reports it.
    pub(super) fn create(directory: &Path) -> io::Result<Security> {
        let folder = directory.join("security");
        cert::write_server_files(&folder, &[Ipv4Addr::LOCALHOST.to_string()]).map_err(io::Error::other)?;
        fs::write(folder.join("rules"), RULES)?;
        let password =
            passwd::change(&folder.join("users"), USER, Change::Generate).map_err(io::Error::other)?;
        fs::write(folder.join("password"), password.unwrap_or_default())?;
        let args = ClientArgs {
            transport: Transport::Tls,
            ca: Some(folder.join("ca.pem")),
            user: Some(USER.to_owned()),
            password_file: Some(folder.join("password")),
        };
        Ok(Security { access: args.access()?, folder })
    }

    /// Makes a node use the files. Returns how clients and requests reach it.
    pub(super) fn apply(
        &self,
        process: &mut Process,
        mqtt: SocketAddr,
        http: SocketAddr,
    ) -> (Endpoint, ApiArgs) {
        let words = ["--mqtt", "off", "--mqtts", &mqtt.to_string()].map(str::to_owned);
        process.add_arguments(&words);
        let files = [
            ("HOLDFAST_TLS_CERT", "server.pem"),
            ("HOLDFAST_TLS_KEY", "server.key"),
            ("HOLDFAST_ACCESS_PASSWORD_FILE", "users"),
            ("HOLDFAST_ACCESS_ACL_FILE", "rules"),
            // With an administrator, requests need a token.
            ("HOLDFAST_ACCESS_ADMIN_PASSWORD_FILE", "password"),
        ];
        for (variable, file) in files {
            process.set_variable(variable, &self.folder.join(file).display().to_string());
        }
        // The audit replays the log.
        process.set_variable("HOLDFAST_ACCESS_REPLAY_USERS", USER);
        process.set_variable("HOLDFAST_HTTP_TLS", "true");
        let api =
            ApiArgs { ca: Some(self.folder.join("ca.pem")), ..local_api(format!("https://{http}"), process) };
        (Endpoint::new(mqtt, &self.access), api)
    }
}
