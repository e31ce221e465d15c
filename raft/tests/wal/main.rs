//! Tests how the on-disk log handles crashes, damage and full disks.
#![allow(clippy::unwrap_used)]

#[path = "../support/mod.rs"]
mod support;

mod crash;
mod damage;
mod faults;
mod lifecycle;
mod log_store;
