//! Templates and bodies: how a message becomes the bytes for a target.

pub(crate) mod body;
pub mod template;
pub mod values;
