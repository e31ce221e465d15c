//! Repeats the calls that an overloaded etcd rejects, so that its run can go on. Sternpost has to
//! answer every call at the first attempt.

use std::time::Duration;
use sternpost_conformance::target::Kind;
use tonic::Status;

/// The errors of a server that is far behind with applying. They are told by their texts, because
/// their codes differ between methods.
const ERRORS: [&str; 2] = [
    "etcdserver: too many requests",
    "etcdserver: request timed out",
];
const PAUSE: Duration = Duration::from_secs(1);

/// Makes a call, and repeats it while etcd reports overload.
pub async fn retry<T, F>(kind: Kind, mut call: impl FnMut() -> F) -> Result<T, Status>
where
    F: Future<Output = Result<T, Status>>,
{
    loop {
        match call().await {
            Err(status) if kind == Kind::Etcd && ERRORS.contains(&status.message()) => {
                println!("etcd: a call is repeated: {}", status.message());
                tokio::time::sleep(PAUSE).await;
            }
            result => return result,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::ready;

    #[tokio::test(start_paused = true)]
    async fn only_overload_errors_of_etcd_are_retried() {
        let mut results = [
            Err(Status::unknown("etcdserver: too many requests")),
            Err(Status::unavailable("etcdserver: request timed out")),
            Ok(7),
            Err(Status::unavailable("etcdserver: no leader")),
            Err(Status::unknown("etcdserver: too many requests")),
        ]
        .into_iter();
        let mut call = || ready(results.next().expect("no call after the last result"));
        assert_eq!(retry(Kind::Etcd, &mut call).await.ok(), Some(7));
        assert!(retry(Kind::Etcd, &mut call).await.is_err());
        assert!(retry(Kind::Sternpost, &mut call).await.is_err());
    }
}
