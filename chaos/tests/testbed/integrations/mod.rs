//! Integrations in the real runner.
