//! Outages, clocks and reshapes.

mod clock_jumps;
mod outages;
mod reshaping;
