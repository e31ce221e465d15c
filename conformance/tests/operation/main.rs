//! What operators set up around a server: packages, service managers, monitoring and backups.

mod archive;
mod backups;
mod compose;
mod drill;
mod hosts;
mod object_stores;
mod package;
mod pid1;
mod portable;
mod prometheus;
mod recovery;
mod service_manager;
mod three_hosts;
