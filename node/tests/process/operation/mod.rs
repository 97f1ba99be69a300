//! An operator's interface: start, settings, commands and lists.

mod lists;
mod operators;
mod service;
mod settings;
mod starting;
