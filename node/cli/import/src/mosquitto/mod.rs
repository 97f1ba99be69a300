//! A stopped mosquitto: its configuration, and all that this names.

mod persistence;
mod bridges;
mod limits;
mod listeners;
mod security;
mod file_plugins;
mod tls;
mod settings;
mod conf;
mod directives;
mod roots;
pub mod database;
pub(crate) mod dynamic_security;
mod access_files;

use std::path::Path;

use crate::plan::AccessPlan;
use crate::report::Place;
pub use access_files::read_access_files;
use conf::Conf;
use database::Database;
pub use roots::Root;
use roots::Roots;
use security::SecurityReader;
pub use settings::Settings;

/// All that the new node begins with.
pub struct NodePlan {
    /// Its settings and their files.
    pub settings: Settings,
    /// Its stored users, and the report of the whole import.
    pub access: AccessPlan,
    /// Its sessions and messages.
    pub database: Database,
    /// The file that they come from.
    pub database_place: Place,
}

/// Reads a configuration. `now` is in seconds since 1970.
pub fn read(conf: &Path, roots: &[Root], now: u64) -> NodePlan {
    let (roots, mut settings, mut access) =
        (Roots { conf, roots }, Settings::default(), AccessPlan::default());
    let conf = Conf::read(roots, &mut access.report);
    settings.set("data_dir", settings::inside("data"));
    settings.set("mqtt.bridge_states", true);
    settings.set("access.refused_3x", "acknowledge");
    limits::read(&conf, &mut settings);
    let listeners = listeners::read(&conf, &mut SecurityReader::new(roots, &mut settings, &mut access));
    let report = &mut access.report;
    let (database_place, mut database) =
        persistence::read(&conf, roots, report).unwrap_or((roots.conf.into(), Database::default()));
    bridges::read(&conf, roots, &mut database, &mut settings, report);
    persistence::clean(&mut database, &database_place, &listeners, now, report);
    report.note(
        &roots.conf.into(),
        "access.refused_3x = \"acknowledge\" drops a forbidden message of an MQTT 3.x client after acknowledging it, as mosquitto does",
    );
    let of_files = std::mem::replace(report, conf.report());
    report.append(of_files);
    NodePlan { settings, access, database, database_place }
}
