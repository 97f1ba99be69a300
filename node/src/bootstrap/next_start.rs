//! What the next start of a running node would read, and which of it that start would refuse.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use holdfast_cluster::link::Certificates;
use holdfast_node_api::answer::StartFault;
use holdfast_node_config::{ClientCertificates, Config, ListenerTls, Mistake, Origin};

use super::file_check::file_faults;
use super::unread_settings::{unread_settings, usual_files};
use super::{chain, link_certificates};

/// Number of the faults that a node reports, and the characters of each. It sends them to all other nodes once a second.
const FAULTS_MAX: usize = 16;
const CAUSE_CHARS_MAX: usize = 500;

/// The next start of one node, with the same flags and variables.
pub(super) struct NextStart {
    /// The last settings that could be read. They may name other files than those that the node runs with.
    config: Config,
    node: u64,
    has_link: bool,
}

impl NextStart {
    pub(super) fn new(config: &Config, node: u64, has_link: bool) -> Self {
        Self { config: config.clone(), node, has_link }
    }

    /// The files and folders on which the start depends.
    pub(super) fn paths(&self) -> BTreeSet<PathBuf> {
        let Config { access, http, listeners, sources, .. } = &self.config;
        let mut paths = BTreeSet::new();
        let tls = listeners.mqtt.iter().filter_map(|listener| listener.tls.as_ref()).chain(&http.tls);
        paths.extend(tls.flat_map(tls_paths).cloned());
        let of_listeners =
            listeners.mqtt.iter().flat_map(|one| [&one.access.password_file, &one.access.acl_file]);
        let of_access =
            [&access.password_file, &access.acl_file, &access.admin_password_file, &access.key_file];
        let of_sign_on = http.oidc.iter().flat_map(|oidc| [&oidc.client_secret_file, &oidc.ca]);
        let others = [&sources.file, &access.secrets_dir, &self.config.integrations.dir];
        paths.extend(of_listeners.chain(of_access).chain(of_sign_on).chain(others).flatten().cloned());
        let secrets = access.secrets_dir.iter().flat_map(std::fs::read_dir).flatten().flatten();
        paths.extend(secrets.map(|entry| entry.path()));
        let link = link_certificates::configured(&self.config).or_else(|| self.generated_key());
        // Who can read a link key also depends on the folders above it.
        paths.extend(link.iter().flat_map(Certificates::paths).flat_map(Path::ancestors).map(Path::to_owned));
        if sources.file.is_none() {
            paths.extend(usual_files(&self.config.data_dir));
        }
        paths
    }

    /// Reads the settings and their files. Returns a fault for each that the start would refuse.
    pub(super) fn faults(&mut self) -> Vec<StartFault> {
        let (config, mistakes) = Config::load_with_mistakes(&self.config.sources);
        if let Some(config) = config {
            self.config = config;
        }
        let mut causes = self.describe(&mistakes.0);
        causes.extend(file_faults(&self.config));
        causes.extend(self.link_fault());
        causes.extend(unread_settings(&self.config.sources, Some(&self.config.data_dir)));
        let fault = |cause: &String| {
            let line = cause.split_whitespace().collect::<Vec<_>>().join(" ");
            StartFault {
                node: self.node,
                cause: line.trim_end_matches('.').chars().take(CAUSE_CHARS_MAX).collect(),
            }
        };
        causes.iter().take(FAULTS_MAX).map(fault).collect()
    }

    /// The first mistake of each setting and of each file of users or rules.
    fn describe(&self, mistakes: &[Mistake]) -> Vec<String> {
        let mut named = BTreeSet::new();
        let describe = |mistake: &Mistake| match &mistake.origin {
            // Every viewer sees a finding, so it must not quote a line of users or rules.
            Origin::File(path, _) if Some(path) != self.config.sources.file.as_ref() => named
                .insert(path.display().to_string())
                .then(|| format!("{} is invalid; `holdfast check-config` says why", mistake.origin)),
            _ => named.insert(mistake.key.clone()).then(|| mistake.to_string()),
        };
        mistakes.iter().filter_map(describe).collect()
    }

    /// What only a member of a cluster needs: the generated key, or a certificate with its own number.
    fn link_fault(&self) -> Option<String> {
        match link_certificates::configured(&self.config).filter(|_| self.has_link) {
            Some(Certificates::Files(files)) => {
                let is_own = files.nodes().ok()?.iter().any(|named| named.get() == self.node);
                (!is_own)
                    .then(|| format!("{} is not a certificate of node {}", files.cert.display(), self.node))
            }
            Some(_) => None,
            // If the key is missing, the start makes another one, which the other nodes do not trust.
            None => self.generated_key()?.check().err().map(|error| chain(&error)),
        }
    }

    fn generated_key(&self) -> Option<Certificates> {
        link_certificates::generated_key_path().filter(|_| self.has_link).map(Certificates::LoopbackKey)
    }
}

fn tls_paths(tls: &ListenerTls) -> Vec<&PathBuf> {
    let mut paths: Vec<_> = tls.pairs.iter().flat_map(|(cert, key)| [cert, key]).collect();
    if let ClientCertificates::Optional { ca, crl } | ClientCertificates::Required { ca, crl } = &tls.clients
    {
        paths.extend(std::iter::once(ca).chain(crl));
    }
    paths
}
