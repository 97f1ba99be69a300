//! Shell completions and manual pages, made from the definition of the command line.

use std::io;
use std::path::Path;

use clap::Command;

pub(crate) use clap_complete::Shell;

/// The completion script of `command` for a shell.
pub(crate) fn completions(mut command: Command, shell: Shell) -> Vec<u8> {
    let name = command.get_name().to_owned();
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut command, name, &mut script);
    script
}

/// Writes the manual pages of `command` and of all its subcommands to `dir`, which is created if it is missing.
///
/// # Errors
/// [`io::Error`] if the directory or a file cannot be written. The command prints it and ends.
pub(crate) fn write_manual(command: Command, dir: &Path) -> io::Result<()> {
    std::fs::create_dir_all(dir)?;
    clap_mangen::generate_to(command, dir)
}
