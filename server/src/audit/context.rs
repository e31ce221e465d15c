//! The audit context of a call: the caller and the method, which appear in each audit line.

use super::Audit;
use parking_lot::Mutex;
use serde_json::{Map, Value, json};
use std::{
    fmt,
    net::SocketAddr,
    sync::Arc,
    time::{Duration, SystemTime},
};
use sternpost_auth::Credentials;
use sternpost_metrics::CODES;
use sternpost_process::logging::timestamp;
use tonic::Code;

/// The parts of a call that all of its audit lines share.
pub struct AuditContext {
    /// The log to write to.
    pub audit: Arc<Audit>,
    /// The gRPC path, `/package.Service/Method`.
    pub method: String,
    /// The client's address; `None` for a Unix socket.
    pub remote: Option<SocketAddr>,
    /// The common name of the client's certificate.
    pub certificate: Option<Arc<str>>,
    /// The client's credentials. The user name is logged once they have been resolved.
    pub credentials: Option<Arc<Credentials>>,
    /// Whether the call came through the JSON gateway.
    pub by_gateway: bool,
    /// What the call has changed.
    pub result: Mutex<Map<String, Value>>,
}

impl AuditContext {
    /// Writes one audit line for a request: `what` describes the request, and `code` is its result.
    /// `took` is set when a call ends; the individual requests of a stream have no duration.
    pub fn write_line(&self, what: Value, code: Code, took: Option<Duration>) {
        let mut line = Map::new();
        let mut put = |name: &str, value: Value| line.insert(name.to_owned(), value);
        put("ts", timestamp(SystemTime::now()).into());
        let user = self
            .credentials
            .as_ref()
            .and_then(|credentials| credentials.resolved_user());
        put("user", user.map(|user| user.to_string()).into());
        put("from", self.remote.map(|remote| remote.to_string()).into());
        if let Some(name) = &self.certificate {
            put("certificate", name.to_string().into());
        }
        if self.by_gateway {
            put("gateway", true.into());
        }
        put("method", self.method.as_str().into());
        if !what.is_null() {
            put("what", what);
        }
        let result = std::mem::take(&mut *self.result.lock());
        if !result.is_empty() {
            put("result", result.into());
        }
        put("code", CODES[code as usize].into());
        if let Some(took) = took {
            let micros = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
            put("took_us", micros.into());
        }
        self.audit.write(format!("{}\n", Value::Object(line)));
    }
}

impl Drop for AuditContext {
    /// Records a change after the end of the call, such as the removal of a lock's waiter.
    fn drop(&mut self) {
        if !self.result.get_mut().is_empty() {
            self.write_line(json!({ "after_call": true }), Code::Ok, None);
        }
    }
}

impl fmt::Debug for AuditContext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AuditContext")
            .field("method", &self.method)
            .finish()
    }
}
