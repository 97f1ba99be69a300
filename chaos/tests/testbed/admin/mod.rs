//! Changes and counts of the admin API.
