//! Settings of a PostgreSQL target, and the format of its rows.

pub mod settings;

pub mod rows;

pub mod conversion;
pub mod names;
