//! `holdfast cert`: writes keys and certificates.

use holdfast_cluster::link::cert::{self, CertError};
use holdfast_cluster::link::key as link_key;
use holdfast_log::NodeId;
use holdfast_node_base::error_chain::chain;

use crate::CertCommand;
use crate::cert_texts::{cert_text, client_cert_text, link_key_text, server_cert_text};
use crate::output::{FAILED, SUCCESS, print_error, print_line, print_misuse};

pub(super) fn certificates(command: &CertCommand) -> u8 {
    let (written, text) = match command {
        // The last file of each command.
        CertCommand::New { out, nodes, if_missing: true }
            if out.join(format!("node-{nodes}.key")).exists() =>
        {
            return SUCCESS;
        }
        CertCommand::Server { out, if_missing: true, .. } if out.join("server.key").exists() => {
            return SUCCESS;
        }
        CertCommand::Node { number, out, if_missing: true, .. }
            if out.join(format!("node-{number}.key")).exists() =>
        {
            return SUCCESS;
        }
        CertCommand::Node { number, authority, out, .. } => {
            let written = cert::write_node_files(authority, out, NodeId::new(u64::from(*number)));
            let text = written.iter().flatten().map(|path| format!("Created {}\n", path.display())).collect();
            (written, text)
        }
        CertCommand::Key { out } => {
            let id = link_key::write_file(out);
            let text = id.iter().map(|id| link_key_text(out, id)).collect();
            (id.map(|_| vec![out.clone()]), text)
        }
        CertCommand::New { out, nodes, .. } => (cert::write_files(out, *nodes), cert_text(out, *nodes)),
        CertCommand::Server { out, hosts, .. } => {
            (cert::write_server_files(out, hosts), server_cert_text(out))
        }
        CertCommand::Client { out, name } => {
            (cert::write_client_files(out, name), client_cert_text(out, name))
        }
    };
    match written {
        Ok(_) => {
            print_line(&text);
            SUCCESS
        }
        Err(error @ CertError::Exists(_)) => print_misuse(&error),
        Err(error) => print_error(&chain(&error), FAILED),
    }
}
