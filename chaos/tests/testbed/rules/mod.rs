//! Topic rules, delayed messages and requests.
