//! Names of the first release that were renamed. docs/upgrade.md lists what has no successor.

/// An earlier name.
#[deprecated(note = "use `GroupReport`")]
pub type Account = crate::GroupReport;

/// An earlier name.
#[deprecated(note = "use `CommittedEntry`")]
pub type Committed = crate::CommittedEntry;

/// An earlier name.
#[deprecated(note = "use `EngineFigures`")]
pub type Figures = crate::EngineFigures;

/// An earlier name.
#[deprecated(note = "use `FinishedFlush`")]
pub type Flushed = crate::FinishedFlush;

/// An earlier name.
#[deprecated(note = "use `Startup`")]
pub type Opening = crate::Startup;

/// An earlier name.
#[deprecated(note = "use `RecoveryOutcome`")]
pub type Outcome = crate::RecoveryOutcome;

/// An earlier name.
#[deprecated(note = "use `KeptGroup`")]
pub type Saved = crate::KeptGroup;

/// An earlier name.
#[deprecated(note = "use `LedgerViolation`")]
pub type Violation = crate::LedgerViolation;
