//! mosquitto.conf with its included files. Each directive has an outcome from the start, so none is left out in silence.

use std::cell::{Cell, RefCell};
use std::fmt::Display;
use std::path::Path;
use std::rc::Rc;

use super::directives::{Scope, classify};
use super::roots::Roots;
use crate::report::{Outcome, Place, Report};
use crate::source::Source;

const DIRECTIVES_MAX: usize = 10_000;

pub(super) struct Directive {
    pub(super) place: Place,
    pub(super) name: String,
    pub(super) value: String,
    /// The `plugin_opt_*` of a plugin.
    pub(super) options: RefCell<Section>,
    outcome: RefCell<(Outcome, String)>,
    /// Whether the outcome was marked, and is not just the default of its name.
    is_marked: Cell<bool>,
}

impl Directive {
    /// Says what has become of it. An error stays. So does the need for consent, which one of several listeners may have.
    pub(super) fn mark(&self, outcome: Outcome, text: impl Display) {
        let was_marked = self.is_marked.replace(true);
        let stays = match self.outcome.borrow().0 {
            Outcome::Error => true,
            Outcome::NeedsConsent => was_marked && !matches!(outcome, Outcome::Error | Outcome::NeedsConsent),
            _ => false,
        };
        if !stays {
            self.outcome.replace((outcome, text.to_string()));
        }
    }

    pub(super) fn taken(&self, text: impl Display) -> &Self {
        self.mark(Outcome::Taken, text);
        self
    }

    /// The value, unless it is an error of this directive.
    pub(super) fn ok<T>(&self, result: Result<T, impl Display>) -> Option<T> {
        result.map_err(|error| self.mark(Outcome::Error, error)).ok()
    }

    /// Of a switch, a number or a choice mosquitto reads the first word.
    pub(super) fn word(&self) -> &str {
        self.value.split_whitespace().next().unwrap_or_default()
    }

    pub(super) fn is_on(&self) -> bool {
        if !["true", "1", "false", "0"].contains(&self.word()) {
            self.mark(Outcome::Error, "expected true or false");
        }
        ["true", "1"].contains(&self.word())
    }

    pub(super) fn number(&self) -> Option<i64> {
        self.ok(self.word().parse().map_err(|_| "expected a number"))
    }
}

/// The directives of a listener, of a bridge, or of the whole broker.
#[derive(Clone, Default)]
pub(super) struct Section(Vec<Rc<Directive>>);

impl Section {
    /// Those with one of these names, which have spaces between them.
    pub(super) fn all(&self, names: &'static str) -> impl Iterator<Item = &Directive> {
        self.0
            .iter()
            .map(|directive| &**directive)
            .filter(move |directive| names.split(' ').any(|name| name == directive.name))
    }

    /// The last of them.
    pub(super) fn get(&self, names: &'static str) -> Option<&Directive> {
        self.all(names).last()
    }

    /// The same without a borrow of the section.
    pub(super) fn shared(&self, names: &'static str) -> Option<Rc<Directive>> {
        self.0.iter().rfind(|directive| names.split(' ').any(|name| name == directive.name)).cloned()
    }

    /// Whether a switch is on, which is taken as this.
    pub(super) fn switch(&self, names: &'static str, taken_as: &str) -> Option<bool> {
        self.get(names).map(|directive| directive.taken(taken_as).is_on())
    }

    /// Takes back what was said of a listener or bridge that is left out.
    pub(super) fn leave_out(&self) {
        for directive in self.0.iter().filter(|directive| directive.outcome.borrow().0 == Outcome::Taken) {
            directive.mark(Outcome::NotNeeded, "its listener or bridge is left out");
        }
    }
}

#[derive(Default)]
pub(super) struct Conf {
    pub(super) global: Section,
    /// The first is the default listener, which need not exist.
    pub(super) listeners: Vec<Section>,
    pub(super) bridges: Vec<Section>,
    pub(super) is_per_listener: bool,
    all: Vec<Rc<Directive>>,
}

/// What the next directives of a file belong to. Each file begins anew.
#[derive(Default)]
struct Context {
    listener: usize,
    bridge: Option<usize>,
    plugin: Option<Rc<Directive>>,
}

impl Conf {
    pub(super) fn read(roots: Roots<'_>, report: &mut Report) -> Self {
        let mut conf = Self { listeners: vec![Section::default()], ..Self::default() };
        conf.read_file(&roots.follow(roots.conf), Some(roots), report);
        conf
    }

    /// An included file has no `roots`, because mosquitto includes nothing from it.
    fn read_file(&mut self, path: &Path, roots: Option<Roots<'_>>, report: &mut Report) {
        let Some(source) = Source::read(path, Some(b'#'), report) else { return };
        let mut context = Context::default();
        for line in
            source.text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'))
        {
            let (place, (name, value)) =
                (source.place_of(line), line.split_once(char::is_whitespace).unwrap_or((line, "")));
            if self.all.len() == DIRECTIVES_MAX {
                return report.error(
                    &place,
                    format!("the configuration may have at most {DIRECTIVES_MAX} directives"),
                );
            } else if value.is_empty()
                || name.contains(|char: char| !char.is_ascii_alphanumeric() && !"_.-".contains(char))
            {
                report.error(&place, "expected NAME VALUE");
                continue;
            }
            let name = name.to_lowercase();
            let (scope, outcome, advice) =
                classify(&name, value.split_whitespace().next().unwrap_or_default());
            let directive = Rc::new(Directive {
                place,
                name,
                value: value.trim().to_owned(),
                options: RefCell::default(),
                outcome: (outcome, advice.to_owned()).into(),
                is_marked: Cell::new(false),
            });
            self.add(&directive, scope, &mut context);
            if let Some(roots) = roots.filter(|_| directive.name == "include_dir")
                && let Some(files) = directive
                    .ok(roots.files_in(&roots.locate(&directive.value), |extension| extension == "conf"))
            {
                directive.taken(format!("{} files", files.len()));
                files.iter().for_each(|file| self.read_file(file, None, report));
            }
        }
    }

    fn add(&mut self, directive: &Rc<Directive>, scope: Scope, context: &mut Context) {
        self.all.push(Rc::clone(directive));
        match &*directive.name {
            "listener" => {
                context.listener = self.listeners.len();
                self.listeners.push(Section::default());
            }
            "connection" => {
                context.bridge = Some(self.bridges.len());
                self.bridges.push(Section::default());
            }
            "port" | "bind_address" => return self.listeners[0].0.push(Rc::clone(directive)),
            "plugin" | "auth_plugin" | "global_plugin" | "plugin_load" => {
                context.plugin = Some(Rc::clone(directive))
            }
            "per_listener_settings" => {
                let is_on = directive.taken("the scope of users and rules").is_on();
                if is_on != self.is_per_listener
                    && self.all.iter().any(|earlier| classify(&earlier.name, "").0 == Scope::Security)
                {
                    directive.mark(Outcome::Error, "it must come before all security settings");
                }
                self.is_per_listener = is_on;
            }
            name if name.contains("_opt_") => {
                if let Some(plugin) = &context.plugin {
                    return plugin.options.borrow_mut().0.push(Rc::clone(directive));
                }
            }
            _ => {}
        }
        let section = match (scope, context.bridge) {
            (Scope::Bridge, None) => {
                return directive.mark(Outcome::Error, "no `connection` comes before it in its file");
            }
            (Scope::Bridge, Some(bridge)) => &mut self.bridges[bridge],
            (Scope::Listener, _) => &mut self.listeners[context.listener],
            (Scope::Security, _) if self.is_per_listener => &mut self.listeners[context.listener],
            (Scope::Security | Scope::Global, _) => &mut self.global,
        };
        section.0.push(Rc::clone(directive));
    }

    /// The outcome of each directive.
    pub(super) fn report(&self) -> Report {
        let mut report = Report::default();
        for directive in &self.all {
            let (outcome, text) = &*directive.outcome.borrow();
            report.add(&directive.place, *outcome, format_args!("{}: {text}", directive.name));
        }
        report
    }
}
