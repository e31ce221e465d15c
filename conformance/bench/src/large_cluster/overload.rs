//! Repeats the calls that an overloaded server rejects, so that its run can go on.

use std::time::Duration;
use tonic::Status;

/// The errors of a server that is far behind with applying. They are told by their texts, because
/// their codes differ between methods.
const ERRORS: [&str; 2] = [
    "etcdserver: too many requests",
    "etcdserver: request timed out",
];
const PAUSE: Duration = Duration::from_secs(1);

/// Makes a call until it succeeds or fails for another reason than overload.
pub async fn retry<T, F>(mut call: impl FnMut() -> F) -> Result<T, Status>
where
    F: Future<Output = Result<T, Status>>,
{
    loop {
        match call().await {
            Err(status) if ERRORS.contains(&status.message()) => {
                println!("a call is repeated: {}", status.message());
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
    async fn only_overload_errors_are_retried() {
        let mut results = [
            Err(Status::unknown("etcdserver: too many requests")),
            Err(Status::unavailable("etcdserver: request timed out")),
            Ok(7),
            Err(Status::unavailable("etcdserver: no leader")),
        ]
        .into_iter();
        let mut call = || ready(results.next().expect("no call after the last result"));
        assert_eq!(retry(&mut call).await.ok(), Some(7));
        assert!(retry(&mut call).await.is_err());
    }
}
