//! History, events, findings and traces.
