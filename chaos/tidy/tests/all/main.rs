//! Rules of the project that no other tool checks. They read the source, so they need no build of the broker.

mod crates;
mod dashboards;
mod documents;
mod files;
mod layers;
mod links;
mod structure;

mod source;
