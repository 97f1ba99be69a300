//! Templates and bodies: how a message becomes the bytes for a target.

pub(crate) mod body;
pub(crate) mod line_protocol;

pub mod elements;
pub mod template;
pub mod values;

pub(crate) mod json_payload;
pub(crate) mod device_time;
mod epoch_time;
pub(crate) mod decimal;
