//! Objects in S3 and in stores that are compatible with it. `rusty_s3` signs the requests, and `ureq` sends them.

mod listing;
mod download;
mod upload;
mod completion;
mod part_size;
mod client;
mod keys;
mod key_source;
mod credential_process;
mod sts;
mod settings;
mod profiles;
mod ini;
mod http;
mod object;

pub(super) use download::Download;
pub(super) use listing::list;
pub(super) use object::Object;
pub(super) use part_size::PartSize;
pub(super) use upload::Upload;
