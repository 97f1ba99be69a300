//! Topics of births, and of their retained copies. Sparkplug 3.0, sections 4.1 and 10.1.4.

/// First level of the copies.
pub const ROOT: &str = "$sparkplug/";
/// A copy has the topic of its birth behind this.
pub const CERTIFICATES: &str = "$sparkplug/certificates/";
/// First level of Sparkplug B.
pub const NAMESPACE: &str = "spBv1.0/";

/// Whether this is the topic of an NBIRTH or DBIRTH.
#[inline]
pub fn is_birth(topic: &str) -> bool {
    let Some(rest) = topic.strip_prefix(NAMESPACE) else { return false };
    let levels = match rest.split('/').nth(1) {
        Some("NBIRTH") => 3,
        Some("DBIRTH") => 4,
        _ => return false,
    };
    rest.split('/').count() == levels && !rest.split('/').any(str::is_empty)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_whole_topics_of_nbirth_and_dbirth_are_births() {
        assert!(is_birth("spBv1.0/g/NBIRTH/n") && is_birth("spBv1.0/g/DBIRTH/n/d"));
        for rest in ["g/NBIRTH/n/d", "g/DBIRTH/n", "g/NDATA/n", "STATE/NBIRTH", "/NBIRTH/n", "g/NBIRTH/", ""]
        {
            assert!(!is_birth(&format!("spBv1.0/{rest}")), "{rest}");
        }
        assert!(!is_birth("a/spBv1.0/g/NBIRTH/n"));
    }
}
