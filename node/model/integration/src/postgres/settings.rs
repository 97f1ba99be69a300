//! The settings of the kind `postgres`, and their checks.

use std::collections::BTreeMap;

use holdfast_node_access::DatabaseUrl;
use serde::Deserialize;

use super::names::{TableNames, check_name};
use super::rows::{Column, RowFormat};
use crate::connection::proxy::Proxy;
use crate::connection::secret::SecretName;
use crate::connection::timeout::Timeout;
use crate::connection::tls::TlsSettings;
use crate::failure::InvalidSetting;
use crate::format::elements::Elements;

const COLUMNS_MAX: usize = 256;

/// The settings of a PostgreSQL target. docs/guides/integration-postgres.md describes each.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PostgresSettings {
    url: String,
    /// Whether all of `url` is a secret, which exports and plans leave out.
    #[serde(default)]
    pub secret_url: bool,
    table: String,
    columns: BTreeMap<String, String>,
    #[serde(default)]
    key: Vec<String>,
    newest_by: Option<String>,
    each: Option<String>,
    exactly_once: Option<bool>,
    /// The secret with the password.
    pub password_file: Option<SecretName>,
    /// The table `tls`.
    pub tls: Option<TlsSettings>,
    /// The way to the server.
    pub proxy: Option<Proxy>,
    /// Limit of each statement.
    #[serde(default)]
    pub timeout: Timeout,
}

impl PostgresSettings {
    pub(crate) fn check(&self) -> Result<(), InvalidSetting> {
        self.url()?;
        self.row_format()?;
        self.tls.iter().try_for_each(TlsSettings::check)
    }

    /// Whether positions are written with the rows.
    pub fn is_exactly_once(&self) -> bool {
        self.exactly_once != Some(false)
    }

    /// The checked URL.
    pub fn url(&self) -> Result<DatabaseUrl, InvalidSetting> {
        DatabaseUrl::parse(&self.url, self.tls.is_some())
            .map(|url| url.through(self.proxy.as_ref().map(|proxy| proxy.0.host.as_str())))
            .map_err(|reason| InvalidSetting::new("url", format!("it {reason}")))
    }

    pub(crate) fn elements(&self) -> Result<Elements, InvalidSetting> {
        Elements::parse(self.each.as_deref())
    }

    /// The index of the column that `newest_by` names.
    fn newest_by(&self) -> Result<Option<usize>, InvalidSetting> {
        let Some(name) = &self.newest_by else { return Ok(None) };
        if self.key.is_empty() || self.key.contains(name) {
            return Err(InvalidSetting::new("newest_by", "it needs a `key` of other columns"));
        }
        let index = self.columns.keys().position(|column| column == name);
        index
            .map(Some)
            .ok_or_else(|| InvalidSetting::new("newest_by", format!("{name:?} is not one of `columns`")))
    }

    /// The checked format of rows.
    pub fn row_format(&self) -> Result<RowFormat, InvalidSetting> {
        if !(1..=COLUMNS_MAX).contains(&self.columns.len()) {
            return Err(InvalidSetting::new("columns", format!("expected 1 to {COLUMNS_MAX} columns")));
        }
        if let Some(name) = self.key.iter().find(|name| !self.columns.contains_key(*name)) {
            return Err(InvalidSetting::new("key", format!("{name:?} is not one of `columns`")));
        }
        let elements = self.elements()?;
        let columns = self.columns.iter().map(|(name, text)| {
            check_name("columns", name)?;
            Ok(Column {
                name: name.clone(),
                is_key: self.key.contains(name),
                template: elements.template(&format!("columns.{name}"), text)?,
            })
        });
        let tables = TableNames::parse(&self.table)?;
        let columns = columns.collect::<Result<Vec<_>, _>>()?;
        let newest_by = self.newest_by()?.or_else(|| columns.iter().position(Column::is_time));
        Ok(RowFormat { tables, columns, elements, newest_by })
    }
}
