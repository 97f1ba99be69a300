//! Suggests commands for a word that names their subject. clap compares only spellings, and would offer `provider` for `node`.

use clap::Error;
use clap::builder::StyledStr;
use clap::error::{ContextKind, ContextValue, ErrorKind};

const SUBJECTS: [(&str, &str); 3] = [
    ("node", "`holdfast status` lists the nodes; `drain`, `maintenance`, `replace` and `remove` change one"),
    ("cluster", "`holdfast status` shows the cluster; `holdfast start --seeds` starts a node of one"),
    ("session", "`holdfast client list` lists the sessions; `holdfast client show` shows one"),
];

/// The error of a command line, with the right commands if its unknown command is such a word or its plural.
pub fn with_suggestion(mut error: Error) -> Error {
    let word = match (error.kind(), error.get(ContextKind::InvalidSubcommand)) {
        (ErrorKind::InvalidSubcommand, Some(ContextValue::String(word))) => word.to_lowercase(),
        _ => return error,
    };
    // Below another command, as in `cert nodes`, the spelling is the better guess.
    let is_first_command = error.get(ContextKind::Usage).is_some_and(|usage| {
        usage
            .to_string()
            .split_whitespace()
            .nth(2)
            .is_some_and(|after_program| after_program.starts_with(['[', '<']))
    });
    let singular = word.strip_suffix('s').unwrap_or(&word);
    if is_first_command && let Some((_, tip)) = SUBJECTS.iter().find(|(subject, _)| *subject == singular) {
        error.remove(ContextKind::SuggestedSubcommand);
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![StyledStr::from(*tip)]));
    }
    error
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::Cli;
    use crate::help::arrange;

    fn error_of(line: &str) -> String {
        let arguments = ["holdfast"].into_iter().chain(line.split(' '));
        with_suggestion(arrange(Cli::command()).try_get_matches_from(arguments).unwrap_err()).to_string()
    }

    #[test]
    fn a_subject_leads_to_its_command_and_to_no_similar_spelling() {
        for (line, command) in [
            ("node list", "`holdfast status`"),
            ("--json nodes", "`holdfast status`"),
            ("cluster status", "`holdfast status`"),
            ("session list", "`holdfast client list`"),
            ("Sessions", "`holdfast client list`"),
        ] {
            let error = error_of(line);
            assert!(error.contains(command) && !error.contains("similar"), "{error}");
        }
    }

    #[test]
    fn other_mistakes_keep_their_similar_spelling() {
        assert!(error_of("cert nodes").contains("similar subcommand exists: 'node'"));
        assert!(error_of("stauts").contains("'status'"));
    }
}
