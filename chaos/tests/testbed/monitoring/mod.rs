//! What the nodes tell about themselves, their clients and their messages.

mod bad_night;
mod client_diagnosis;
mod events;
mod history;
mod sys_topics;
mod traces;

mod described;
