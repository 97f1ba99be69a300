//! Reads the resources of a file, a directory or standard input, and resolves their references.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use holdfast_node_api::format::listed;
use holdfast_node_api::resources::secrets::{MASK, Reference, secret_places};
use holdfast_node_api::resources::{Document, ResourceKind};
use holdfast_node_base::text;
use serde_json::Value;

use super::super::files::parse;
use super::origin::Origin;

/// Levels of directories that are read. A link may lead in a circle.
const DEPTH_MAX: usize = 16;

/// A shorter value is no secret, and would match parts of words.
const SECRET_BYTES_MIN: usize = 4;

/// All that the files have.
#[derive(Default)]
pub(super) struct Input {
    /// The kinds that they name, also those without a resource.
    pub(super) kinds: BTreeSet<ResourceKind>,
    /// By kind and name.
    pub(super) resources: BTreeMap<(ResourceKind, String), Declared>,
    /// All mistakes, each with its file and line.
    pub(super) mistakes: Vec<String>,
    /// What may be a mistake.
    pub(super) warnings: Vec<String>,
}

/// A resource of the input.
pub(super) struct Declared {
    pub(super) origin: Origin,
    pub(super) document: Document,
    /// The values of its references.
    secrets: Vec<String>,
}

impl Declared {
    /// An error of the node may repeat a value, or a part of it that looks like a placeholder.
    pub(super) fn without_secrets(&self, error: &str) -> String {
        let placeholders = self
            .secrets
            .iter()
            .flat_map(|secret| secret.split("${").skip(1).filter_map(|rest| rest.split('}').next()));
        let parts = self.secrets.iter().map(String::as_str).chain(placeholders);
        parts
            .filter(|part| part.len() >= SECRET_BYTES_MIN)
            .fold(error.to_owned(), |error, part| error.replace(part, MASK))
    }
}

impl Input {
    pub(super) fn read(path: &Path) -> Self {
        let mut input = Self::default();
        input.add_path(path, 0);
        input
    }

    fn add_path(&mut self, path: &Path, depth: usize) {
        if path
            .extension()
            .is_some_and(|end| end.eq_ignore_ascii_case("yaml") || end.eq_ignore_ascii_case("yml"))
            && depth > 0
        {
            return self
                .warnings
                .push(format!("{} is not read, because it is neither TOML nor JSON", path.display()));
        }
        let is_stdin = path == Path::new("-");
        let read = if !is_stdin && path.is_dir() {
            entries(path, depth).map(|paths| paths.iter().for_each(|path| self.add_path(path, depth + 1)))
        } else {
            let text = if is_stdin { read_stdin() } else { text::read(path) };
            text.and_then(|text| {
                parse(&text).map(|tables| self.add_file(&Origin::of_file(path, text), tables))
            })
        };
        self.mistakes.extend(read.err().map(|error| format!("{}: {error}", path.display())));
    }

    fn add_file(&mut self, file: &Origin, tables: Value) {
        let Value::Object(tables) = tables else { return };
        for (table, content) in tables {
            let origin = file.part(&table);
            let Some(kind) = ResourceKind::of_table(&table) else {
                self.mistakes.push(origin.describe(None, &unknown_kind(&table)));
                continue;
            };
            self.kinds.insert(kind);
            for (origin, named) in named_documents(kind, origin, content) {
                match named {
                    Ok((name, document)) => self.add_resource(origin, kind, name, document),
                    Err(mistake) => self.mistakes.push(origin.describe(None, &mistake)),
                }
            }
        }
    }

    fn add_resource(&mut self, origin: Origin, kind: ResourceKind, name: String, mut document: Document) {
        let file = origin.path();
        let label = kind.label(&name);
        let place = format!("{}: {label}", file.display());
        // The resource may be what `show` has printed.
        document.retain(|field, _| !matches!(field.as_str(), "name" | "version" | "changed"));
        if kind == ResourceKind::Blocks {
            document.retain(|field, _| field != "kind" && field != "value");
        }
        let dir = file.parent().unwrap_or(Path::new("."));
        let resolved = check_references(kind, &document).and_then(|()| resolve(kind, &mut document, dir));
        let Resolved { secrets, kept } = resolved.unwrap_or_else(|mistake| {
            self.mistakes.push(origin.describe(Some(&label), &mistake));
            Resolved::default()
        });
        self.warnings.extend(
            kept.iter()
                .map(|reference| format!("{place}: {reference} has no value, so the stored one stays")),
        );
        let declared = Declared { origin: origin.clone(), document, secrets };
        if let Some(Declared { origin: other, .. }) = self.resources.insert((kind, name), declared) {
            let mistake = format!("{} has it too, in line {}", other.path().display(), other.line());
            self.mistakes.push(origin.describe(Some(&label), &mistake));
        }
    }
}

fn read_stdin() -> io::Result<String> {
    let mut bytes = Vec::new();
    io::stdin().read_to_end(&mut bytes)?;
    text::decode(&bytes)
}

/// The directories, and the files that may have resources. Names with a dot in front do not count, such as `.git`.
fn entries(dir: &Path, depth: usize) -> io::Result<BTreeSet<PathBuf>> {
    if depth >= DEPTH_MAX {
        return Err(io::Error::other(format!("directories may be {DEPTH_MAX} levels deep")));
    }
    let mut paths = BTreeSet::new();
    for entry in std::fs::read_dir(dir)? {
        let path = entry?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy().to_lowercase();
        if !name.starts_with('.')
            && (path.is_dir() || [".toml", ".json", ".yaml", ".yml"].iter().any(|end| name.ends_with(end)))
        {
            paths.insert(path);
        }
    }
    Ok(paths)
}

fn unknown_kind(table: &str) -> String {
    let known = ResourceKind::ALL.map(|kind| kind.table().to_owned());
    format!("`{table}` is no kind of resource; the kinds are {}", listed(&known))
}

/// The name and the document of a resource, or a mistake.
type Named = Result<(String, Document), String>;

/// The resources in the table of a kind.
fn named_documents(kind: ResourceKind, origin: Origin, content: Value) -> Vec<(Origin, Named)> {
    let table = kind.table();
    match (kind, content) {
        (ResourceKind::Users, Value::Array(users)) => {
            let user = |(index, user): (usize, Value)| {
                (origin.part(&index.to_string()), named_user(index + 1, user))
            };
            users.into_iter().enumerate().map(user).collect()
        }
        (ResourceKind::Users, _) => {
            vec![(origin, Err("`users` must be a list, with [[users]] before each".to_owned()))]
        }
        (_, Value::Object(fields)) if fields.is_empty() => Vec::new(),
        (ResourceKind::Limits, Value::Object(limits)) => vec![(origin, Ok((String::new(), limits)))],
        (_, Value::Object(named)) => {
            let document = |(name, value): (String, Value)| match value {
                Value::Object(document) => (origin.part(&name), Ok((name, document))),
                _ => {
                    let advice = format!("write [{table}.NAME] before the fields of each");
                    (origin.part(&name), Err(format!("`{table}.{name}` must be a table; {advice}")))
                }
            };
            named.into_iter().map(document).collect()
        }
        _ => vec![(origin, Err(format!("`{table}` must be a table")))],
    }
}

fn named_user(number: usize, user: Value) -> Named {
    let invalid = || format!("user number {number} needs a string in `user`, in `client_id`, or in both");
    let Value::Object(mut document) = user else { return Err(invalid()) };
    let mut part = |field| match document.remove(field) {
        None | Some(Value::Null) => Ok(String::new()),
        Some(Value::String(name)) if !name.is_empty() && !name.contains('\0') => Ok(name),
        Some(_) => Err(invalid()),
    };
    let name = format!("{}\0{}", part("user")?, part("client_id")?);
    if name == "\0" { Err(invalid()) } else { Ok((name, document)) }
}

/// A reference that is mistyped or in the wrong place would be stored as text, and replace a secret that works.
fn check_references(kind: ResourceKind, document: &Document) -> Result<(), String> {
    let mut rest = document.clone();
    for place in secret_places(kind, document) {
        let text = place.get(document).unwrap_or_default();
        if Reference::parse(&text).is_some() {
            place.set(&mut rest, "");
        } else if place.is_credential() && text.starts_with("${") && text.ends_with('}') {
            return Err(format!(
                "{}: a reference is written ${{env:NAME}} or ${{file:PATH}}",
                place.path.join(".")
            ));
        }
    }
    let has_reference = |(_, value): &(&String, &Value)| {
        ["${env:", "${file:"].iter().any(|start| value.to_string().to_lowercase().contains(start))
    };
    let Some((field, _)) = rest.iter().find(has_reference) else { return Ok(()) };
    Err(format!(
        "{field}: ${{env:NAME}} and ${{file:PATH}} can only stand for a whole secret, a whole value of a header, a whole template, a whole URL, or its whole path or query"
    ))
}

/// What has become of the references of a resource.
#[derive(Default)]
struct Resolved {
    secrets: Vec<String>,
    /// Those without a value.
    kept: Vec<String>,
}

/// Replaces each reference by its secret. One without a value stays, and the node then keeps what it has stored.
fn resolve(kind: ResourceKind, document: &mut Document, dir: &Path) -> Result<Resolved, String> {
    let mut resolved = Resolved::default();
    for place in secret_places(kind, document) {
        let written = place.get(document).unwrap_or_default();
        let secret = match Reference::parse(&written) {
            Some(Reference::Variable(name)) => std::env::var(name).unwrap_or_default(),
            Some(Reference::File(path)) => match text::read(dir.join(path)) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
                Err(error) => return Err(format!("cannot read {path}: {error}")),
                Ok(text) if text.trim().is_empty() => return Err(format!("the file {path} is empty")),
                Ok(text) => text.trim_end_matches(['\r', '\n']).to_owned(),
            },
            None => continue,
        };
        // A pipeline sets the variable of a secret that it lacks to the empty string.
        if secret.is_empty() {
            resolved.kept.push(written);
        } else {
            let invalid = |error| format!("{written} is not JSON (placeholders need quotes): {error}");
            place.resolve(document, &secret).map_err(invalid)?;
            resolved.secrets.push(secret);
        }
    }
    Ok(resolved)
}
