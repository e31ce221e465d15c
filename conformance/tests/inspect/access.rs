//! Runs the doctor's table of conditions with TLS and passwords if `STERNPOST_ENVIRONMENT` is
//! `Secured`.

use std::sync::Arc;
use sternpost_conformance::cluster;
use sternpost_conformance::environment::security::{PASSWORD, Security};
use sternpost_conformance::target::{Kind, Plan};
use sternpost_conformance::tls::{credentials::Credentials, pki::Pki};

fn is_secured() -> bool {
    std::env::var("STERNPOST_ENVIRONMENT").is_ok_and(|names| names == "Secured")
}

fn security() -> Security {
    if !is_secured() {
        return Security::default();
    }
    let files = Arc::new(Pki::new());
    let flags = vec!["--auto-tls".to_owned(), files.tokens("1h")];
    Security::by(&files, flags, Credentials::accept_any_server(None)).with_users()
}

/// Appends the flags that a client needs.
pub fn with_credentials(line: &str) -> String {
    if is_secured() {
        format!(
            "{line} --user=root:{PASSWORD} --insecure-transport=false --insecure-skip-tls-verify"
        )
    } else {
        line.to_owned()
    }
}

pub fn server(flags: &str) -> Plan {
    super::server(flags).secured(&security())
}

pub fn three_members() -> cluster::Plan {
    cluster::Plan::new(Kind::Sternpost, 3).secured(&security())
}

pub fn etcdctl(endpoint: &str, line: &str) -> String {
    super::etcdctl(endpoint, &with_credentials(line))
}
