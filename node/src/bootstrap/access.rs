//! Users and rules of a running node: loaded at its start, and again when their files change.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::{JoinHandle, Thread};
use std::time::Duration;

use aws_lc_rs::digest::{SHA256, digest};
use holdfast_node_access::{
    Behavior, FileAccess, FileFault, ListenerAccess, Secrets, parse_acl_file, parse_password_file,
};
use holdfast_node_authentication::{PasswordPool, ServiceClient, Verifiers};
use holdfast_node_base::housekeeping;
use holdfast_node_base::text;
use holdfast_node_channel::shared_state::SharedState;
use holdfast_node_channel::thread_progress::ThreadKind;
use holdfast_node_channel::{Mailbox, Request};
use holdfast_node_config::Config;

use super::threads::{NodeChannels, named};
use super::{NodeError, chain};

/// Interval between two checks of the files.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// Number and size of the files with secrets, at most.
const SECRETS_MAX: usize = 256;
const SECRET_BYTES_MAX: u64 = 64 * 1024;

/// Reason why a file cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum AccessFileError {
    /// It cannot be read.
    #[error("cannot read {}", path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// The error.
        source: std::io::Error,
    },
    /// Its content is invalid.
    #[error("{}:{}: {}", path.display(), fault.line, fault.text)]
    Content {
        /// The file.
        path: PathBuf,
        /// The first error.
        fault: FileFault,
    },
    /// A directory for secrets has files that are none.
    #[error("{} holds more than {SECRETS_MAX} files, or one of more than {SECRET_BYTES_MAX} bytes", path.display())]
    Secrets {
        /// The directory.
        path: PathBuf,
    },
}

/// Reads the password of the first administrator, if a file is named.
///
/// # Errors
/// [`AccessFileError`] if the file cannot be read.
pub(super) fn first_password(config: &Config) -> Result<Option<String>, AccessFileError> {
    let Some(path) = &config.access.admin_password_file else { return Ok(None) };
    match text::read(path) {
        Ok(text) => Ok(Some(text.trim_end_matches(['\r', '\n']).to_owned())),
        Err(source) => Err(AccessFileError::Read { path: path.clone(), source }),
    }
}

/// The users, rules and secrets in the files that the settings name.
///
/// # Errors
/// [`AccessFileError`] if a file cannot be used.
pub fn file_access(config: &Config) -> Result<FileAccess, AccessFileError> {
    AccessFiles::read(config)?.parse(config)
}

/// Call it when the node serves. Before that, it does not know the users that the cluster stores.
pub(super) fn warn_if_no_client_can_connect(config: &Config, shared: &SharedState) {
    let has_stored_users = shared.policy().is_some_and(|policy| !policy.providers().is_empty());
    if config.needs_stored_users() && !has_stored_users {
        tracing::warn!(
            "no client can connect yet: anonymous clients are not allowed, and there is no user or enabled provider; add a \
             user with `holdfast user add NAME`"
        );
    }
}

/// The threads that verify what clients show, and the thread that checks the files.
pub(super) struct AccessThreads {
    pub(super) verifiers: Verifiers,
    watcher: Option<Thread>,
    threads: Vec<JoinHandle<()>>,
}

impl AccessThreads {
    /// Starts the threads. The watcher is started only if there are files.
    ///
    /// # Errors
    /// [`NodeError::Thread`] if a thread cannot be started. The caller ends the process.
    pub(super) fn start(
        config: &Config,
        files: &AccessFiles,
        channels: &NodeChannels,
        shared: &Arc<SharedState>,
    ) -> Result<Self, NodeError> {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let size = u32::try_from(cores / 4).unwrap_or(u32::MAX).max(1);
        let workers: Vec<_> = channels.workers.iter().chain([&channels.kafka]).cloned().collect();
        let (services, thread) = ServiceClient::new(workers.clone(), Arc::clone(shared));
        let thread = named("auth-http", move || {
            if let Err(error) = thread.run() {
                tracing::error!(%error, "no HTTP service can authenticate clients");
            }
        })?;
        let pool =
            Arc::new(PasswordPool::new(size, config.mqtt.connect_timeout / 2, workers, Arc::clone(shared)));
        let verifiers = Verifiers { pool: Arc::clone(&pool), services };
        let mut started = Self { verifiers, watcher: None, threads: vec![thread] };
        for _ in 0..size {
            let pool = Arc::clone(&pool);
            started.threads.push(named("password", move || pool.run())?);
        }
        if files.texts.is_empty() && config.access.secrets_dir.is_none() {
            return Ok(started);
        }
        let (config, stop) = (config.clone(), Arc::clone(&channels.stop));
        let mut watcher = Watcher { config, seen: files.digest(), hub: Arc::clone(&channels.inbox) };
        let progress = shared.threads.watch(ThreadKind::Access);
        let thread = named("access", move || {
            while !stop.load(Ordering::Acquire) {
                progress.idle(|| std::thread::park_timeout(housekeeping::period(CHECK_INTERVAL)));
                watcher.check();
            }
        })?;
        started.watcher = Some(thread.thread().clone());
        started.threads.push(thread);
        Ok(started)
    }

    /// Checks the files at once.
    pub(super) fn check_files(&self) {
        if let Some(watcher) = &self.watcher {
            watcher.unpark();
        }
    }

    /// Tells the threads to end, and returns them. The flag `stop` of [`AccessThreads::start`] must be set.
    pub(super) fn finish(self) -> Vec<JoinHandle<()>> {
        self.verifiers.pool.stop();
        self.verifiers.services.stop();
        self.check_files();
        self.threads
    }
}

/// The content of the files.
pub(super) struct AccessFiles {
    /// The password files and ACL files of the node and its listeners.
    texts: BTreeMap<PathBuf, String>,
    /// Names and contents.
    secrets: Vec<(String, Vec<u8>)>,
}

impl AccessFiles {
    /// Reads the files that the settings name.
    ///
    /// # Errors
    /// [`AccessFileError`] if one cannot be read.
    pub(super) fn read(config: &Config) -> Result<Self, AccessFileError> {
        let of_listeners = config
            .listeners
            .mqtt
            .iter()
            .flat_map(|listener| [&listener.access.password_file, &listener.access.acl_file]);
        let mut texts = BTreeMap::new();
        for path in of_listeners.chain([&config.access.password_file, &config.access.acl_file]).flatten() {
            texts.insert(
                path.clone(),
                text::read(path).map_err(|source| AccessFileError::Read { path: path.clone(), source })?,
            );
        }
        let secrets = config.access.secrets_dir.as_deref().map_or(Ok(Vec::new()), read_secrets)?;
        Ok(Self { texts, secrets })
    }

    fn digest(&self) -> Vec<u8> {
        let texts = self.texts.values();
        let secrets = self.secrets.iter().flat_map(|(name, content)| [name.as_bytes(), content]);
        let all = texts.map(|text| text.as_bytes()).chain(secrets);
        all.flat_map(|bytes| digest(&SHA256, bytes).as_ref().to_vec()).collect()
    }

    /// Users, rules and settings.
    ///
    /// # Errors
    /// [`AccessFileError`] if a file cannot be used. The node must not serve by it.
    pub(super) fn parse(&self, config: &Config) -> Result<FileAccess, AccessFileError> {
        let access = &config.access;
        let users = parse(&access.password_file, &self.texts, parse_password_file)?;
        let acl = parse(&access.acl_file, &self.texts, parse_acl_file)?;
        let behavior = Behavior { anonymous: access.anonymous, grant_parts: access.grant_parts };
        let secrets = Secrets::new(self.secrets.iter().cloned());
        let listeners = config.listeners.mqtt.iter().map(|listener| {
            Ok(ListenerAccess {
                name: listener.name.clone(),
                rules: listener.access.clone(),
                users: parse(&listener.access.password_file, &self.texts, parse_password_file)?,
                acl: parse(&listener.access.acl_file, &self.texts, parse_acl_file)?,
            })
        });
        let listeners = listeners.collect::<Result<_, _>>()?;
        let replay_users = access.replay_users.clone();
        Ok(FileAccess {
            listeners,
            users,
            acl,
            replay_users,
            behavior,
            secrets,
            limits: config.limits.clone(),
        })
    }
}

/// Reads the files of a directory, in the order of their names. Those whose names begin with a dot do not count: a mounted
/// directory of a container has some.
pub(super) fn read_secrets(dir: &Path) -> Result<Vec<(String, Vec<u8>)>, AccessFileError> {
    let failed = |path: &Path| {
        let path = path.to_owned();
        move |source| AccessFileError::Read { path, source }
    };
    let mut secrets = Vec::new();
    for entry in std::fs::read_dir(dir).map_err(failed(dir))? {
        let path = entry.map_err(failed(dir))?.path();
        let name = path.file_name().and_then(OsStr::to_str).filter(|name| !name.starts_with('.'));
        let file = std::fs::metadata(&path).map_err(failed(&path))?;
        let Some(name) = name.filter(|_| file.is_file()) else { continue };
        if file.len() > SECRET_BYTES_MAX || secrets.len() == SECRETS_MAX {
            return Err(AccessFileError::Secrets { path: dir.to_owned() });
        }
        secrets.push((name.to_owned(), std::fs::read(&path).map_err(failed(&path))?));
    }
    secrets.sort();
    Ok(secrets)
}

fn parse<T>(
    path: &Option<PathBuf>,
    texts: &BTreeMap<PathBuf, String>,
    parse: impl Fn(&str) -> Result<T, Vec<FileFault>>,
) -> Result<Option<T>, AccessFileError> {
    let Some(path) = path else { return Ok(None) };
    let first = |mut faults: Vec<FileFault>| faults.remove(0);
    parse(&texts[path])
        .map(Some)
        .map_err(|faults| AccessFileError::Content { path: path.clone(), fault: first(faults) })
}

/// Reloads the files when they change.
struct Watcher {
    config: Config,
    /// Digests of the files when they were last read.
    seen: Vec<u8>,
    hub: Arc<Mailbox<Request>>,
}

impl Watcher {
    /// Reads the files. If they have changed and can be used, the hub puts them in force.
    fn check(&mut self) {
        let changed = AccessFiles::read(&self.config).and_then(|files| {
            let digest = files.digest();
            if digest == self.seen {
                return Ok(None);
            }
            self.seen = digest;
            files.parse(&self.config).map(Some)
        });
        match changed {
            Ok(None) => {}
            Ok(Some(files)) => self.hub.send_one(Request::AccessFiles(Arc::new(files))),
            Err(error) => tracing::error!("{}; the old users and rules still apply", chain(&error)),
        }
    }
}
