//! The rules of the built-in database, as `/authorization/sources/built_in_database/rules/` returns them.

use std::collections::{BTreeMap, HashSet};

use holdfast_node_access::first_match::{ClientCondition, FirstMatchRule};
use serde::Deserialize;
use serde_json::Value;
use serde_json::value::RawValue;

use super::rule::Rule;
use crate::patterns::translate;
use crate::report::{Place, Report};
use crate::source::Source;

/// In the order in which EMQX asks them.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Clients,
    Users,
    All,
}

#[derive(Default, Deserialize)]
struct Page<'a> {
    #[serde(borrow)]
    data: Option<Vec<&'a RawValue>>,
    #[serde(default)]
    meta: Value,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Entry<'a> {
    username: Option<String>,
    clientid: Option<String>,
    #[serde(borrow)]
    rules: Vec<&'a RawValue>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct WrittenRule {
    permission: String,
    action: String,
    topic: String,
    qos: Option<Vec<u8>>,
    #[serde(default)]
    retain: Value,
    username_re: Option<String>,
    clientid_re: Option<String>,
    ipaddr: Option<String>,
}

/// What all files have of one kind.
#[derive(Default)]
struct Listing {
    names: HashSet<String>,
    rules: Vec<FirstMatchRule>,
    /// The `meta` of each page.
    pages: Vec<(Place, Value)>,
}

impl WrittenRule {
    fn translate(self, owner: Option<ClientCondition>) -> Result<Vec<FirstMatchRule>, String> {
        let pattern = |written: Option<String>| written.as_deref().map(translate).transpose();
        let conditions = [
            owner,
            pattern(self.username_re)?.map(ClientCondition::UserPattern),
            pattern(self.clientid_re)?.map(ClientCondition::ClientIdPattern),
            self.ipaddr.map(ClientCondition::Address),
        ];
        let mut conditions = Vec::from_iter(conditions.into_iter().flatten());
        let who =
            if conditions.len() > 1 { Some(ClientCondition::All(conditions)) } else { conditions.pop() };
        let retain = match self.retain.to_string().trim_matches('"') {
            "null" | "all" => None,
            flag => Some(flag.parse().map_err(|_| "`retain` must be true, false or all")?),
        };
        Rule {
            permission: &self.permission,
            who,
            action: &self.action,
            qos: self.qos,
            retain,
            topics: Some(vec![self.topic]),
        }
        .translate()
    }
}

impl Listing {
    /// A missing page may have a `deny`.
    fn check_pages(&self, report: &mut Report) {
        let has_page = |number| self.pages.iter().any(|(_, meta)| meta["page"] == number);
        for (place, meta) in &self.pages {
            let number = meta["page"].as_u64().unwrap_or(1);
            if meta["count"].as_u64() > Some(self.names.len() as u64)
                || meta["hasnext"] == true && !has_page(number.saturating_add(1))
                || number > 1 && !has_page(number - 1)
            {
                return report.error(
                    place,
                    "this list has more pages; give each with --rules, or ask EMQX with a higher `limit`",
                );
            }
        }
    }
}

pub(super) fn read(sources: &[Source], report: &mut Report) -> Vec<FirstMatchRule> {
    let mut listings: BTreeMap<Kind, Listing> = BTreeMap::new();
    let mut empty_lists = 0;
    for source in sources {
        let Some(whole) = source.json::<&RawValue>(&source.text, report) else { continue };
        let page = if whole.get().starts_with('[') {
            Page { data: source.json(whole.get(), report), ..Page::default() }
        } else {
            source.json(whole.get(), report).unwrap_or_default()
        };
        if page.data.as_ref().is_some_and(Vec::is_empty) {
            empty_lists += 1;
            if page.meta["count"].as_u64() > Some(0) || page.meta["page"].as_u64() > Some(1) {
                report
                    .error(&source.place, "this page is past the end of its list; give the pages before it");
            }
        }
        let (is_list, mut meta) = (page.data.is_some(), Some((source.place.clone(), page.meta)));
        for (place, entry) in source.items::<Entry<'_>>(&page.data.unwrap_or(vec![whole]), report) {
            let (kind, who, name) = match (entry.clientid, entry.username) {
                (Some(id), None) => (Kind::Clients, Some(ClientCondition::ClientId(id.clone())), id),
                (None, Some(name)) => (Kind::Users, Some(ClientCondition::User(name.clone())), name),
                (None, None) if !is_list => (Kind::All, None, String::new()),
                _ => {
                    report.error(&place, "an entry must have either `clientid` or `username`");
                    continue;
                }
            };
            let listing = listings.entry(kind).or_default();
            listing.pages.extend(meta.take());
            if !listing.names.insert(name) {
                report.error(&place, "an earlier entry has rules for the same clients");
            }
            for (place, rule) in source.items::<WrittenRule>(&entry.rules, report) {
                listing.rules.extend(report.ok(&place, rule.translate(who.clone())).into_iter().flatten());
            }
        }
    }
    if let Some(first) = sources.first().filter(|_| listings.len() + empty_lists < 3) {
        report.note(
            &first.place,
            "one of the responses `clients`, `users` and `all` is missing, so its deny rules would be lost",
        );
    }
    listings.values().for_each(|listing| listing.check_pages(report));
    listings.into_values().flat_map(|listing| listing.rules).collect()
}
