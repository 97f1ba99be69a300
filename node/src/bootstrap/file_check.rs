//! Checks the certificates, keys and secrets that the settings name. A start stops at the first bad file; this finds them all.

use holdfast_node_config::{Config, Sources};

use super::access::{first_password, read_secrets};
use super::integrations::read_key;
use super::{NodeError, chain, link_certificates};
use crate::listener::{link_certificate_faults, listener_certificate_faults};

/// The mistakes in the settings, then those in the files that they name.
pub fn all_mistakes(sources: &Sources) -> Vec<String> {
    let (config, mistakes) = Config::load_with_mistakes(sources);
    mistakes.0.iter().map(ToString::to_string).chain(config.iter().flat_map(file_faults)).collect()
}

/// Describes each file with which a node would not start. `Config::load` checks the files of users and rules.
pub(crate) fn file_faults(config: &Config) -> Vec<String> {
    let mut faults = Vec::new();
    let of_listeners =
        config.listeners.mqtt.iter().map(|listener| (listener.name.as_str(), listener.tls.as_ref()));
    for (name, files) in of_listeners.chain([("http", config.http.tls.as_ref())]) {
        for source in files.into_iter().flat_map(listener_certificate_faults) {
            // Listeners often share their files.
            let cause = chain(&source);
            if !faults.iter().any(|fault: &String| fault.ends_with(&cause)) {
                faults.push(chain(&NodeError::ListenerCertificate { listener: name.to_owned(), source }));
            }
        }
    }
    faults.extend(link_faults(config));
    let access = &config.access;
    let of_access = [
        ("access.admin_password_file", first_password(config).err()),
        ("access.secrets_dir", access.secrets_dir.as_deref().and_then(|dir| read_secrets(dir).err())),
        ("access.key_file", access.key_file.as_deref().and_then(|file| read_key(file).err())),
    ];
    faults
        .extend(of_access.into_iter().filter_map(|(key, fault)| Some(format!("{key}: {}", chain(&fault?)))));
    faults
}

/// The files of the cluster link that cannot be read, or else why they do not work together.
fn link_faults(config: &Config) -> Vec<String> {
    let key = if config.cluster.link_key_file.is_some() { "cluster.link_key_file" } else { "cluster.tls" };
    let unreadable = config.cluster.tls.iter().flat_map(link_certificate_faults);
    let mut faults: Vec<String> = unreadable.map(|fault| chain(&fault)).collect();
    if faults.is_empty() {
        let fault = link_certificates::configured(config).and_then(|certificates| certificates.check().err());
        faults.extend(fault.map(|fault| chain(&fault)));
    }
    faults.iter().map(|fault| format!("{key}: {fault}")).collect()
}
