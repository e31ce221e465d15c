//! A small stand-in for Kubernetes that runs the rendered chart.
//!
//! [`Manifests`] renders the chart with the real Helm. [`StatefulSet`] creates, restarts and
//! deletes pods in the same order as the Kubernetes controller. A [`Kubelet`] runs each pod as PID
//! 1 in new network, mount and UTS namespaces. The process runs as the pod's user, on a read-only
//! root file system. [`Ledger`] writes to all pods, and checks that no acknowledged write is lost.

mod kubelet;
mod ledger;
mod manifests;
mod scale_api;
mod site;
mod stateful_set;

pub use kubelet::Kubelet;
pub use ledger::Ledger;
pub use manifests::{DOMAIN, Manifests, NAME, chart_dir, helm};
pub use stateful_set::{Fault, LIMIT, StatefulSet};
