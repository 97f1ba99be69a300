//! The history of a storm or a simulation, and the checkers that judge it. `holdfast-chaos` exports both modules.

pub mod health;
pub mod readers;
pub mod books;
pub mod check;
pub mod history;
pub mod jobs;
pub mod republished;
