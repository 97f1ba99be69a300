//! What the manual of a release shows keeps working. A release adds its names to `interface.txt`, and a name leaves that list
//! only together with its upgrade step in the changelog.

mod interface;

#[path = "../process/binary/mod.rs"]
mod binary;
