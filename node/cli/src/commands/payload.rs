//! The payload of a message that a command sends: an argument, a file or standard input.

use std::fs::File;
use std::io::{self, Read};
use std::os::fd::AsFd;
use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};

use clap::Args;

use crate::client::CallError;

/// As Base64 it fits a request to the API.
const BYTES_MAX: u64 = 1 << 20;

/// The error for a command whose payload [is ambiguous](PayloadArgs::is_ambiguous).
pub(crate) const AMBIGUOUS_PAYLOAD: &str = "standard input is redirected, and there is no payload; \
    add --file - to send the input, or '' to send an empty payload";

/// Where a payload comes from.
#[derive(Clone, Debug, Args)]
pub struct PayloadArgs {
    /// The payload [default: empty]
    #[arg(value_name = "PAYLOAD")]
    payload: Option<String>,
    /// Read the payload from this file; - is standard input
    #[arg(long, short, value_name = "FILE", conflicts_with = "payload")]
    file: Option<PathBuf>,
}

impl PayloadArgs {
    /// Whether either standard input or an empty payload may be meant.
    ///
    /// Neither is a safe guess: the input may be that of a loop around the command, and an empty payload deletes a retained message.
    pub(crate) fn is_ambiguous(&self) -> bool {
        self.payload.is_none() && self.file.is_none() && is_input_redirected()
    }

    pub(super) fn read(&self) -> Result<Vec<u8>, CallError> {
        match &self.file {
            Some(path) => read_file(path).map_err(|source| CallError::File { path: path.clone(), source }),
            None => Ok(self.payload.clone().unwrap_or_default().into_bytes()),
        }
    }
}

fn read_file(path: &Path) -> io::Result<Vec<u8>> {
    let source: Box<dyn Read> = if path == "-" { Box::new(io::stdin()) } else { Box::new(File::open(path)?) };
    let mut bytes = Vec::new();
    if source.take(BYTES_MAX + 1).read_to_end(&mut bytes)? as u64 > BYTES_MAX {
        return Err(io::Error::other("it has more than 1 MiB; publish it with an MQTT client"));
    }
    Ok(bytes)
}

/// A terminal and `/dev/null` are devices, and do not count. Some programs give their children a socket in place of a pipe.
fn is_input_redirected() -> bool {
    let input = io::stdin().as_fd().try_clone_to_owned().and_then(|input| File::from(input).metadata());
    input
        .map(|input| input.file_type())
        .is_ok_and(|kind| kind.is_fifo() || kind.is_file() || kind.is_socket())
}
