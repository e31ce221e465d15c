//! Controls a server's failpoints over HTTP, using the same interface as etcd's gofail.
//!
//! The server must be built with failpoints, and started with the variables from
//! [`Failpoints::environment`]. [`Failpoints::arm`] then makes the server panic, sleep or fail at a
//! named step.

use crate::cluster::Addresses;
use crate::http::{self, HttpResponse};
use std::path::PathBuf;

/// The variable with the address of the failpoint listener.
pub const ADDRESS: &str = "GOFAIL_HTTP";
/// The variable with the failpoints that are armed from the start.
pub const ARMED: &str = "GOFAIL_FAILPOINTS";
/// Port of the failpoint listener. It differs from a member's client and peer ports, so that the
/// listener can use the member's host address.
const PORT: u16 = 12382;

/// The failpoints of one server.
#[derive(Clone, Debug)]
pub struct Failpoints {
    address: String,
}

impl Failpoints {
    /// Uses a loopback address that is free on this machine.
    #[must_use]
    pub fn on_free_address() -> Self {
        Self::on_host(&Addresses::loopback().host(0))
    }

    /// Uses the host part of `endpoint`, which is either `host:port` or just a host.
    #[must_use]
    pub fn on_host(endpoint: &str) -> Self {
        let host = endpoint.split(':').next().unwrap_or_default();
        Self {
            address: format!("{host}:{PORT}"),
        }
    }

    /// `host:port` of the failpoint listener.
    #[must_use]
    pub fn address(&self) -> &str {
        &self.address
    }

    /// The environment variables that make a server listen on this address.
    #[must_use]
    pub fn environment(&self) -> Vec<(String, PathBuf)> {
        vec![(ADDRESS.to_owned(), PathBuf::from(&self.address))]
    }

    /// Like [`Failpoints::environment`], but also arms failpoints from the start. `armed` has the
    /// form `name=terms;name=terms`, where the terms are gofail's description of the action.
    #[must_use]
    pub fn environment_with(&self, armed: &str) -> Vec<(String, PathBuf)> {
        let mut variables = self.environment();
        variables.push((ARMED.to_owned(), PathBuf::from(armed)));
        variables
    }

    /// Sends a request to the failpoint listener.
    ///
    /// # Panics
    /// When there is no response.
    #[must_use]
    pub fn ask(&self, method: &str, path: &str, body: &str) -> HttpResponse {
        let answer = http::request(&self.address, method, path, body);
        answer.unwrap_or_else(|error| panic!("{method} {path} at {}: {error}", self.address))
    }

    /// All failpoints, each with its terms (the action that it is armed with).
    ///
    /// # Panics
    /// When the response is not a list of failpoints.
    #[must_use]
    pub fn list(&self) -> Vec<(String, String)> {
        let page = self.ask("GET", "/", "");
        let pair = |line: &str| {
            let (name, terms) = line.split_once('=').expect("a line is name=terms");
            (name.to_owned(), terms.to_owned())
        };
        page.body.lines().map(pair).collect()
    }

    /// Arms a failpoint.
    ///
    /// # Panics
    /// When the server rejects the request.
    pub fn arm(&self, name: &str, terms: &str) {
        let answer = self.ask("PUT", &format!("/{name}"), terms);
        assert_eq!(answer.status, 204, "{name}={terms}: {}", answer.body);
    }

    /// Arms a failpoint with terms that end the process. The server may exit before it responds.
    ///
    /// # Panics
    /// When the server rejects the request.
    pub fn arm_fatal(&self, name: &str, terms: &str) {
        if let Ok(answer) = http::request(&self.address, "PUT", &format!("/{name}"), terms) {
            assert_eq!(answer.status, 204, "{name}: {}", answer.body);
        }
    }

    /// Disarms a failpoint.
    ///
    /// # Panics
    /// When the server rejects the request.
    pub fn disarm(&self, name: &str) {
        let answer = self.ask("DELETE", &format!("/{name}"), "");
        assert_eq!(answer.status, 204, "{name}: {}", answer.body);
    }

    /// How often the server has reached a failpoint since it was armed.
    ///
    /// # Panics
    /// When the response is not a number.
    #[must_use]
    pub fn passed(&self, name: &str) -> u64 {
        let answer = self.ask("GET", &format!("/{name}/count"), "");
        let number = answer.body.parse();
        number.unwrap_or_else(|_| panic!("{name}: {}", answer.body))
    }
}
