//! Third-party programs that take minutes to download and build. `make conformance` runs these
//! tests; `make test` does not.

mod azurite;
mod breaks;
mod chart_accepted;
mod chart_upgrade;
mod clients;
mod kubernetes;
mod kubernetes_upgrade;
mod mixed;
mod patroni;
mod pprof;
mod replacement;
mod standby;
mod storageos;
