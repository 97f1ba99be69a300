//! Finds in the log of a node whether it has stopped serving for any cause but a drain.

use crate::cluster::STOPS_SERVING;

const DRAINED: &str = "it was drained";
/// What a node logs when a leader refuses it. It does not know yet whether it was drained or its lease has expired.
const REVOKED: &str = "the cluster has revoked its lease";
/// The line that follows if the cause was a drain.
const REVOKED_BY_DRAIN: &str = "was revoked because it was drained";

/// The first line in which the node stops serving without a drain.
pub(super) fn lost_lease(log: &str) -> Option<&str> {
    let drained_boots: Vec<_> =
        log.lines().filter(|line| line.contains(REVOKED_BY_DRAIN)).filter_map(boot).collect();
    log.lines().filter(|line| line.contains(STOPS_SERVING)).find(|line| {
        let is_revoked_by_drain =
            line.contains(REVOKED) && boot(line).is_some_and(|boot| drained_boots.contains(&boot));
        !line.contains(DRAINED) && !is_revoked_by_drain
    })
}

/// The boot epoch with which a line ends.
fn boot(line: &str) -> Option<&str> {
    line.rsplit_once(" boot=").map(|(_, boot)| boot)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_drain_of_the_same_boot_explains_a_revoked_lease() {
        let drained = "this node stops serving: it was drained or removed boot=2";
        let revoked = "this node stops serving: the cluster has revoked its lease boot=1";
        let expired = "this node stops serving: its lease has expired boot=1";
        let cause = |boot| {
            format!("the lease of this node was revoked because it was drained or removed boot={boot}")
        };
        for (lines, expected) in [
            (["ready", drained], None),
            ([revoked, &cause(1)], None),
            ([revoked, &cause(2)], Some(revoked)),
            ([revoked, drained], Some(revoked)),
            ([expired, &cause(1)], Some(expired)),
        ] {
            assert_eq!(lost_lease(&lines.join("\n")), expected, "{lines:?}");
        }
    }
}
