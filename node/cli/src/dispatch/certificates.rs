//! `holdfast cert`: writes keys and certificates.

use std::path::Path;

use holdfast_cluster::link::cert::{self, Authority, CertError, Subject};
use holdfast_cluster::link::key as link_key;
use holdfast_log::NodeId;
use holdfast_node_base::error_chain::chain;

use crate::CertCommand;
use crate::cert_texts::{cert_text, issued_text, link_key_text};
use crate::output::{FAILED, SUCCESS, print_error, print_line, print_misuse};

pub(super) fn certificates(command: &CertCommand) -> u8 {
    let written = match command {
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
        CertCommand::Key { out } => link_key::write_file(out).map(|id| link_key_text(out, &id)),
        CertCommand::New { out, nodes, .. } => cert::write_files(out, *nodes).map(|_| cert_text(out, *nodes)),
        CertCommand::Node { number, authority, out, .. } => {
            issue(Authority::CreatedIfMissing(authority), out, Subject::Node(NodeId::new(u64::from(*number))))
        }
        CertCommand::Server { out, authority, hosts, .. } => {
            issue(given_or_own(authority.as_deref(), out), out, Subject::Server(hosts))
        }
        CertCommand::Client { out, authority, name } => {
            issue(given_or_own(authority.as_deref(), out), out, Subject::Client(name))
        }
    };
    match written {
        Ok(text) => {
            print_line(&text);
            SUCCESS
        }
        Err(error @ CertError::Exists(_)) => print_misuse(&error),
        Err(error) => print_error(&chain(&error), FAILED),
    }
}

/// A mistyped `--authority` must not create a CA that no client trusts.
fn given_or_own<'a>(given: Option<&'a Path>, out: &'a Path) -> Authority<'a> {
    given.map_or(Authority::CreatedIfMissing(out), Authority::Existing)
}

fn issue(authority: Authority<'_>, out: &Path, subject: Subject<'_>) -> Result<String, CertError> {
    let issued = cert::issue(authority, out, subject)?;
    Ok(issued_text(&issued, authority.folder(), out, subject))
}
