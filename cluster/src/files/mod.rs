//! Files as people save them. The link and the crates of the node read them through this module; it is no public interface.

pub mod pem;
pub mod text;
