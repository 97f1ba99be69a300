//! Names of the first release that were renamed. docs/upgrade.md lists what has no successor.

use crate::{FixedHeader, Limits, Violation};

/// An earlier name.
#[deprecated(note = "use `RawProperties`")]
pub type Forward<'a> = crate::RawProperties<'a>;

/// An earlier name.
#[deprecated(note = "use `FixedHeader`")]
pub type Frame = crate::FixedHeader;

/// An earlier name.
#[deprecated(note = "use `decode_fixed_header`")]
pub fn frame(bytes: &[u8], limits: &Limits) -> Result<Option<FixedHeader>, Violation> {
    crate::decode_fixed_header(bytes, limits)
}
