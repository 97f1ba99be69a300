//! `holdfast import mosquitto`: writes the directory of a new single node.
//!
//! Invariant: everything is checked before that directory is touched. Its report comes first and its settings last, so no node
//! starts from half an import, and the import can be repeated.

mod groups;
mod queues;
mod partitions;

use std::error::Error;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;

use holdfast_cluster::Identity;
use holdfast_node_base::clock::{Clock, SystemClock};
use holdfast_node_base::error_chain::chain;
use holdfast_node_cli::MosquittoArgs;
use holdfast_node_config::Config;
use holdfast_node_import::mosquitto::{self, Settings};

use crate::bootstrap::certificate_faults;
use groups::Groups;

const SETTINGS: &str = "holdfast.toml";
const REPORT: &str = "holdfast-import.txt";
const DATA: &str = "data";

/// Imports into `args.out`, unless it is a dry run. `print` gets the report, also of an import that fails.
pub fn import_mosquitto(
    args: &MosquittoArgs,
    dry_run: bool,
    print: impl Fn(&str),
) -> Result<(), Box<dyn Error>> {
    crate::umask::restrict_to_owner();
    let out = args.out.as_deref().map(std::path::absolute).transpose()?;
    out.as_deref().map_or(Ok(()), check_target)?;
    let now = SystemClock::new().wall() / 1_000;
    let mut plan = mosquitto::read(&args.conf, &args.root, now);
    let checked = plan
        .access
        .report
        .check(args.allow_unsupported)
        .map_err(Into::into)
        .and_then(|()| check_settings(&plan.settings));
    let groups = checked.and_then(|config| Groups::new(&mut plan, &config, now));
    let report = plan.access.report.to_string();
    print(&report);
    let groups = groups?;
    plan.access.report.check(args.allow_unsupported)?;
    let Some(out) = out.filter(|_| !dry_run) else {
        print("\nThe import would succeed. Nothing was written.");
        return Ok(());
    };
    drop(plan.database);
    write(&out, &report, &plan.settings, groups).map_err(|error| {
        format!("cannot write {}: {}; the import can be repeated", out.display(), chain(&*error))
    })?;
    print(&format!(
        "\nStart the node, and give it an administrator. Until then all users of this machine can use its console.\n\n  holdfast start --config {}\n  holdfast admin add NAME",
        out.join(SETTINGS).display()
    ));
    Ok(())
}

fn check_target(out: &Path) -> Result<(), String> {
    let fault = match fs::read_dir(out) {
        _ if Identity::was_started(&out.join(DATA)) => {
            "a node has run on it, and its data would be lost".to_owned()
        }
        Err(error) if error.kind() != io::ErrorKind::NotFound => error.to_string(),
        Ok(entries) if !out.join(REPORT).exists() => {
            if entries.flatten().all(|entry| entry.file_name() == "lost+found") {
                return Ok(());
            }
            "it has other files".to_owned()
        }
        _ => return Ok(()),
    };
    Err(format!("nothing was imported into {}: {fault}; name a new directory", out.display()))
}

/// Checks the settings as a start would, in a temporary directory.
fn check_settings(settings: &Settings) -> Result<Config, Box<dyn Error>> {
    let directory = tempfile::tempdir()?;
    write_settings(directory.path(), settings)?;
    let checked =
        Config::check_file(&directory.path().join(SETTINGS)).map_err(|mistakes| mistakes.to_string());
    let checked = checked
        .and_then(|config| certificate_faults(&config).first().map_or(Ok(config), |fault| Err(chain(fault))));
    let prefix = format!("{}/", directory.path().display());
    Ok(checked.map_err(|fault| {
        format!("nothing was imported, because the node would not start: {}", fault.replace(&prefix, ""))
    })?)
}

fn write_file(path: &Path, content: &[u8]) -> io::Result<()> {
    path.parent().map_or(Ok(()), fs::create_dir_all)?;
    let mut file = File::create(path)?;
    file.write_all(content).and_then(|()| file.sync_all())
}

fn write_settings(out: &Path, settings: &Settings) -> io::Result<()> {
    settings.files.iter().try_for_each(|(path, content)| write_file(&out.join(path), content))?;
    let draft = out.join(SETTINGS).with_extension("new");
    write_file(&draft, settings.to_toml(out).as_bytes())?;
    fs::rename(draft, out.join(SETTINGS))
}

fn write(out: &Path, report: &str, settings: &Settings, groups: Groups) -> Result<(), Box<dyn Error>> {
    write_file(&out.join(REPORT), report.as_bytes())?;
    for earlier in [SETTINGS, DATA, "access", "tls", "secrets", "integrations"]
        .map(|name| out.join(name))
        .iter()
        .filter(|path| path.exists())
    {
        if earlier.is_dir() { fs::remove_dir_all(earlier) } else { fs::remove_file(earlier) }?;
    }
    fs::create_dir(out.join(DATA))?;
    groups.write(&out.join(DATA))?;
    Ok(write_settings(out, settings)?)
}
