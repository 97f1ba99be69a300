//! Users and rules of EMQX. All its rules form one list: each keeps its position, and those of one user are stored with it.

mod users;
mod database;
mod acl_conf;
mod rule;
mod term;
mod options;

use std::collections::HashMap;
use std::path::PathBuf;

use holdfast_node_access::ANONYMOUS_ROLE;
use holdfast_node_access::first_match::{ClientCondition, FirstMatchRule, Permission};
use holdfast_node_base::topic::overlaps;

use crate::plan::{AccessPlan, User, role_of};
use crate::report::Place;
use crate::source::Source;
pub use options::{EmqxArgs, FirstSource};

/// Reads the files that the arguments name.
pub fn read(args: &EmqxArgs) -> AccessPlan {
    let mut plan = AccessPlan::default();
    plan.acknowledges_refused_3x = true;
    let acl = args.acl.as_ref().and_then(|path| Source::read(path, Some(b'%'), &mut plan.report));
    let [users, rules] = [&args.users, &args.rules].map(|paths: &Vec<PathBuf>| {
        Vec::from_iter(paths.iter().filter_map(|path| Source::read(path, None, &mut plan.report)))
    });
    convert(args, &users, acl.as_ref(), &rules, &mut plan);
    plan
}

pub(crate) fn convert(
    args: &EmqxArgs,
    users: &[Source],
    acl: Option<&Source>,
    rules: &[Source],
    plan: &mut AccessPlan,
) {
    let Some(Source { place, .. }) = acl.or(rules.first()).or(users.first()) else { return };
    let report = &mut plan.report;
    let users = Vec::from_iter(users.iter().flat_map(|source| users::read(source, args, report)));
    let of_file = acl.map(|source| acl_conf::read(source, args.security_profile.as_deref(), report));
    let mut lists = [of_file.unwrap_or_default(), database::read(rules, report), Vec::new()];
    if args.first == Some(FirstSource::Rules) {
        lists.swap(0, 1);
    } else if args.first.is_none() && acl.is_some() && !rules.is_empty() {
        report.error(
            place,
            "the result depends on the order of authorization.sources; specify it with `--first acl` or `--first rules`",
        );
    }
    if args.no_match == "allow" {
        lists[2].push(FirstMatchRule::new(
            true,
            &[Permission::Publish, Permission::Subscribe, Permission::Receive],
            None,
        ));
        report.note(place, "all users may do everything that no rule denies");
    } else {
        report.note(place, "what no rule matches is denied; if EMQX had authorization.no_match = allow, add --no-match allow");
    }
    if users.is_empty() {
        report.note(place, "users of an earlier import keep their rules; name them again with --users");
    }
    if args.user_id_type == "clientid" || args.anonymous {
        report.note(place, "rules do not apply to a user name that was not verified by a password");
    }
    if lists.iter().flatten().any(allows_system_topics) {
        let text = "a subscription to $SYS/brokers/... is granted and gets no message; for $SYS/brokers/+/clients/# set \
                    events.publish, and allow and subscribe to $events/client/+ (docs/reference/migration-settings.md)";
        report.note(place, text);
    }
    distribute(place, lists.into_iter().flatten(), users, args.anonymous, plan);
}

/// Whether a rule lets clients subscribe to the system topics of EMQX, which a node does not have.
fn allows_system_topics(rule: &FirstMatchRule) -> bool {
    let is_system = |topic: &str| topic.starts_with("$SYS/") && overlaps(topic, "$SYS/brokers/#");
    rule.allow.contains(&Permission::Subscribe) && rule.topic.as_deref().is_some_and(is_system)
}

/// A user name or a client id.
#[derive(PartialEq, Eq, Hash)]
enum Owner {
    User(String),
    ClientId(String),
}

impl Owner {
    fn of_user(user: &User) -> Self {
        let name = user.id.group_name().to_owned();
        if user.id.user.is_some() { Self::User(name) } else { Self::ClientId(name) }
    }

    /// The only one for whom a condition can hold.
    fn of_condition(who: &ClientCondition) -> Option<Self> {
        match who {
            ClientCondition::User(name) => Some(Self::User(name.clone())),
            ClientCondition::ClientId(id) => Some(Self::ClientId(id.clone())),
            ClientCondition::All(parts) => parts.iter().find_map(Self::of_condition),
            _ => None,
        }
    }
}

fn distribute(
    place: &Place,
    rules: impl Iterator<Item = FirstMatchRule>,
    users: Vec<(User, bool)>,
    anonymous: bool,
    plan: &mut AccessPlan,
) {
    let mut own: HashMap<_, _> = users.iter().map(|(user, _)| (Owner::of_user(user), Vec::new())).collect();
    let (mut shared, mut of_anonymous) = (Vec::new(), Vec::new());
    for mut rule in rules {
        // A user's own rule comes before a shared one with the same position.
        rule.position = shared.len() as u32;
        let owner = rule.who.as_ref().and_then(Owner::of_condition);
        if anonymous && !matches!(owner, Some(Owner::User(_))) {
            of_anonymous.push(rule.clone());
        }
        match owner.and_then(|owner| own.get_mut(&owner)) {
            Some(rules) => rules.push(FirstMatchRule {
                who: rule.who.filter(|who| matches!(who, ClientCondition::All(_))),
                ..rule
            }),
            None => shared.push(rule),
        }
    }
    if anonymous {
        plan.add_role(place, ANONYMOUS_ROLE.to_owned(), role_of(of_anonymous));
    }
    let roles = plan.add_shared(place, "emqx", role_of(shared));
    plan.report.note(
        place,
        format!(
            "the rules for all clients are in the role {}; give it also to the providers of other clients",
            roles.join(", ")
        ),
    );
    for (mut user, is_superuser) in users {
        if is_superuser {
            plan.report.note(&user.place, format!("{} is a superuser, and may do everything", user.label()));
            user.credential.roles = vec![plan.add_unlimited(place, "emqx:superuser")];
        } else {
            user.credential.rules = own
                .remove(&Owner::of_user(&user))
                .filter(|rules| !rules.is_empty())
                .map(|rules| role_of(rules).into());
            user.credential.roles.clone_from(&roles);
        }
        plan.add_user(user);
    }
}
