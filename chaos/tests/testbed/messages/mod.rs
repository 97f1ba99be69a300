//! Delivery, shared subscriptions, retained messages and wills.

mod connection_order;
mod control_characters;
mod copies;
mod default_delivery;
mod drop_oldest;
mod first_qos0;
mod late_wills;
mod owed_messages;
mod retained_order;
mod retained_without_room;
mod share_dead_letters;
mod share_dispatchers;
mod share_order;
mod share_restarts;
mod withdrawn_members;
mod work_queues;

mod helpers;
