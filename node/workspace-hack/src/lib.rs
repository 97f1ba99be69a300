//! An empty crate that depends on every library of the workspace.
//!
//! Cargo chooses the features of a library by the selected packages. With this crate among its dev-dependencies, a package
//! gets the same features alone as with `--workspace`, so `cargo test -p` compiles nothing again. A release build
//! names its packages, because `--workspace` would give it the features of the tests too.
