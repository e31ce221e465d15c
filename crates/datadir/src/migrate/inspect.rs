//! Calls the `Inspect` service of a running member, reusing the migration client's authentication
//! and retries.

use super::{
    SourceOptions,
    source::{SLOW_RPC_TIMEOUT, SourceCluster},
};
use std::time::Duration;
use sternpost_proto::sternpostpb::{self as pb, inspect_client::InspectClient};
use sternpost_tls::TlsDialer;
use tonic::{Code, Status};

/// How long a failing request is retried. It is short, because "this member is down" is a useful
/// result for a diagnostic command.
const RETRY_TIMEOUT: Duration = Duration::from_secs(2);

/// A client for `sternpost usage` and `sternpost doctor`.
pub struct Inspector(SourceCluster);

impl Inspector {
    /// Uses the first of `urls` that responds, with the credentials in `options`.
    pub fn new(options: &SourceOptions, urls: Vec<String>) -> Result<Self, String> {
        let tls = TlsDialer::of_client(options.tls.clone())?;
        let mut source = SourceCluster::new(tls, urls, options.login.clone());
        source.retry_timeout = RETRY_TIMEOUT;
        Ok(Self(source))
    }

    /// The usage by prefix and by client.
    pub async fn usage(&self, request: pb::UsageRequest) -> Result<pb::UsageResponse, String> {
        let call = |channel, request| async { InspectClient::new(channel).usage(request).await };
        self.0
            .send(SLOW_RPC_TIMEOUT, request, call)
            .await
            .map_err(text)
    }

    /// The member's state and findings.
    pub async fn report(&self, request: pb::ReportRequest) -> Result<pb::ReportResponse, String> {
        let call = |channel, request| async { InspectClient::new(channel).report(request).await };
        self.0
            .send(SLOW_RPC_TIMEOUT, request, call)
            .await
            .map_err(text)
    }
}

fn text(status: Status) -> String {
    let message = status.message();
    match status.code() {
        Code::Unimplemented => "the server is etcd, or an older version of Sternpost".to_owned(),
        Code::InvalidArgument | Code::PermissionDenied => {
            format!("{message}: --user must have the role root")
        }
        _ => message.to_owned(),
    }
}
