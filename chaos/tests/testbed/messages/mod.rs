//! Delivery, shared subscriptions, retained messages and wills.
