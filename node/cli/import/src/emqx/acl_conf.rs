//! The rules of `acl.conf`.

use holdfast_node_access::first_match::{ClientCondition, FirstMatchRule};

use super::rule::Rule;
use super::term::Parser;
use super::term::Term::{self, Atom, List, Text, Tuple};
use crate::patterns::translate;
use crate::report::Report;
use crate::source::Source;

/// `profile` is the security profile of EMQX, if it is known.
pub(super) fn read(source: &Source, profile: Option<&str>, report: &mut Report) -> Vec<FirstMatchRule> {
    let (mut parser, mut rules) = (Parser(&source.text), Vec::new());
    while !parser.rest().is_empty() {
        let start = parser.rest();
        let place = source.place_of(start);
        let Some(term) = report.ok(&place, parser.statement()) else { break };
        if profile.is_none() && start[..start.len() - parser.0.len()].contains("security_profile") {
            report.note(&place, "without --security-profile this rule applies only if it denies");
        }
        let found = report.ok(&place, rule(&term, profile).and_then(Rule::translate)).unwrap_or_default();
        if found.iter().any(|rule| {
            rule.deny.is_empty() && rule.topic.is_none() && rule.who.is_none() && rule.allow.len() > 2
        }) {
            report.note(&place, "all users may do everything that no earlier rule denies");
        }
        rules.extend(found);
    }
    rules
}

fn rule<'a>(term: &Term<'a>, profile: Option<&str>) -> Result<Rule<'a>, String> {
    let (permission, who, action, topics) = match parts(term) {
        [Atom(permission), who]
            if *who == Atom("all") || parts(who).first() == Some(&Atom("security_profile")) =>
        {
            (permission, who, &Atom("all"), None)
        }
        [Atom(permission), who, action, Atom("all")] => (permission, who, action, None),
        [Atom(permission), who, action, List(topics)] => {
            (permission, who, action, Some(topics.iter().map(topic).collect::<Result<_, _>>()?))
        }
        _ => return Err("a rule is {PERMISSION, WHO, ACTION, [TOPIC, ...]} or {PERMISSION, all}".to_owned()),
    };
    let has_profile = |named: &str| profile.map_or(*permission == "deny", |profile| profile == named);
    let who = Some(condition(who, &has_profile)?).filter(|who| *who != ClientCondition::All(Vec::new()));
    let (action, options) = match (action, parts(action)) {
        (Atom(action), _) => (action, &[][..]),
        (_, [Atom(action), List(options)]) => (action, &options[..]),
        _ => return Err("an action is publish, subscribe, all, or {ACTION, [OPTION, ...]}".to_owned()),
    };
    let mut rule = Rule { permission, who, action, topics, ..Rule::default() };
    // The first `retain` counts.
    for option in options.iter().rev() {
        match parts(option) {
            [Atom("retain"), Atom(flag @ ("true" | "false" | "all"))] => rule.retain = flag.parse().ok(),
            [Atom("qos"), levels] => {
                let levels = if let List(levels) = levels { levels } else { std::slice::from_ref(levels) };
                let levels = levels
                    .iter()
                    .map(|level| if let Atom(level) = level { level.parse::<u8>().ok() } else { None });
                rule.qos
                    .get_or_insert_default()
                    .extend(levels.collect::<Option<Vec<_>>>().ok_or("qos is 0, 1, 2 or a list of them")?);
            }
            _ => return Err("an option is {qos, LEVEL} or {retain, true|false|all}".to_owned()),
        }
    }
    Ok(rule)
}

fn parts<'t, 'a>(term: &'t Term<'a>) -> &'t [Term<'a>] {
    if let Tuple(parts) = term { parts } else { &[] }
}

fn topic(term: &Term<'_>) -> Result<String, String> {
    match (term, parts(term)) {
        (Text(topic), _) => Ok(topic.clone()),
        (_, [Atom("eq"), Text(topic)]) => Ok(format!("eq {topic}")),
        _ => Err("a topic is a quoted string, or {eq, TEXT}".to_owned()),
    }
}

fn condition(term: &Term<'_>, has_profile: &dyn Fn(&str) -> bool) -> Result<ClientCondition, String> {
    let each =
        |terms: &[Term<'_>]| terms.iter().map(|term| condition(term, has_profile)).collect::<Result<_, _>>();
    let address = |term: &Term<'_>| {
        if let Text(text) = term {
            Ok(ClientCondition::Address(text.clone()))
        } else {
            Err("an address needs quotes")
        }
    };
    if let [Atom(field), name] = parts(term)
        && let [Atom("re"), Text(pattern)] = parts(name)
    {
        match *field {
            "user" | "username" => return Ok(ClientCondition::UserPattern(translate(pattern)?)),
            "client" | "clientid" => return Ok(ClientCondition::ClientIdPattern(translate(pattern)?)),
            _ => {}
        }
    }
    Ok(match parts(term) {
        _ if *term == Atom("all") => ClientCondition::All(Vec::new()),
        [Atom("user" | "username"), Text(name)] => ClientCondition::User(name.clone()),
        [Atom("client" | "clientid"), Text(name)] => ClientCondition::ClientId(name.clone()),
        [Atom("ipaddr"), one] => address(one)?,
        [Atom("ipaddrs"), List(all)] => {
            ClientCondition::Any(all.iter().map(address).collect::<Result<_, _>>()?)
        }
        [Atom("and"), List(terms)] => ClientCondition::All(each(terms)?),
        [Atom("or"), List(terms)] => ClientCondition::Any(each(terms)?),
        [Atom("security_profile"), Atom(named)] if has_profile(named) => ClientCondition::All(Vec::new()),
        [Atom("security_profile"), Atom(_)] => ClientCondition::Any(Vec::new()),
        [Atom(name), ..] => {
            return Err(format!(
                "this condition on `{name}` is not supported; use username, clientid, ipaddr or ipaddrs"
            ));
        }
        _ => return Err("WHO is `all`, or a condition such as {username, TEXT}".to_owned()),
    })
}
