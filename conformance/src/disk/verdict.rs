//! Determines how a server reacts to a damaged copy of its data.

use super::answers::{Answers, compare};
use super::dataset::{DataDirCopy, Dataset};
use crate::target::Target;
use crate::wait;
use std::fmt;
use std::time::Duration;
use sternpost_proto::etcdserverpb as pb;
use tonic::{Code, Status};

/// Reads whose responses change when `judge` overwrites the keys.
const CHANGING: [&str; 2] = ["range at 0", "leases"];

/// How long to wait for a log line. The server's log is read asynchronously.
const LOG_LIMIT: Duration = Duration::from_secs(20);

/// An acceptable reaction to damage. A wrong response is never acceptable, so it has no variant.
#[derive(Debug)]
pub enum Verdict {
    /// The server refused to start. This was its last log line.
    Refused(String),
    /// The server exited during a read or write. This was its last log line.
    Stopped(String),
    /// This many requests failed with an error. The log line explains the first one.
    Errors(usize, String),
    /// All responses were correct.
    Harmless,
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Refused(line) => write!(f, "refused: {line}"),
            Self::Stopped(line) => write!(f, "stopped: {line}"),
            Self::Errors(count, line) => write!(f, "{count} errors: {line}"),
            Self::Harmless => f.write_str("harmless"),
        }
    }
}

impl Verdict {
    /// The log line that an operator would see.
    #[must_use]
    pub fn line(&self) -> &str {
        match self {
            Self::Refused(line) | Self::Stopped(line) | Self::Errors(_, line) => line,
            Self::Harmless => "",
        }
    }
}

/// Starts a server on a copy and reads all data. Then overwrites every key, defragments the store
/// (which rewrites all files), and reads all data again.
///
/// # Errors
/// With the first wrong response.
pub async fn judge(dataset: &Dataset, copy: &DataDirCopy) -> Result<Verdict, String> {
    let mut target = match copy.plan().try_start() {
        Ok(target) => target,
        Err(log) => return Ok(Verdict::Refused(last_line(&log))),
    };
    let first = dataset.read(&target).await;
    if let Some(verdict) = judge_answers(&first, dataset.expected(), &mut target)? {
        return Ok(verdict);
    }
    match work(dataset, &target).await? {
        Ok(()) => {}
        Err(status) => return Ok(faulty(&status, 1, &mut target)),
    }
    let mut right = dataset.expected().clone();
    let mut second = dataset.read(&target).await;
    for query in CHANGING {
        right.remove(query);
        second.remove(query);
    }
    let verdict = judge_answers(&second, &right, &mut target)?;
    Ok(verdict.unwrap_or(Verdict::Harmless))
}

fn judge_answers(
    found: &Answers,
    right: &Answers,
    target: &mut Target,
) -> Result<Option<Verdict>, String> {
    let error = found.values().find_map(|answer| answer.as_ref().err());
    let verdict = error.map(|status| faulty(status, 0, target));
    let ended = matches!(verdict, Some(Verdict::Stopped(_)));
    let errors = compare(found, right, ended)?;
    Ok(verdict.map(|verdict| match verdict {
        Verdict::Errors(_, line) => Verdict::Errors(errors, line),
        other => other,
    }))
}

/// Returns the verdict after a failed request: `Stopped` if the process has exited, or `Errors`
/// with the log line that explains the failure.
fn faulty(status: &Status, errors: usize, target: &mut Target) -> Verdict {
    if matches!(
        status.code(),
        Code::Unavailable | Code::Unknown | Code::Cancelled
    ) {
        let (_, line) = target.wait_end();
        return Verdict::Stopped(line);
    }
    let explanation = wait::until("the log says why an answer is an error", LOG_LIMIT, || {
        let log = target.log_text();
        let mut lines = log.lines();
        let explanation = lines.find(|line| line.contains("cannot read stored data"));
        explanation.map(str::to_owned)
    });
    Verdict::Errors(errors, explanation)
}

/// Overwrites every key and checks the previous value that each put returns. Then defragments the
/// store, which rewrites all files.
async fn work(dataset: &Dataset, target: &Target) -> Result<Result<(), Status>, String> {
    let mut client = target.client().await;
    for (key, value) in dataset.newest() {
        let request = pb::PutRequest {
            key: key.clone(),
            value: "new".into(),
            prev_kv: true,
            ..Default::default()
        };
        match client.kv.put(request).await {
            Ok(reply) => {
                let before = reply.into_inner().prev_kv.unwrap_or_default();
                if before.value != *value {
                    return Err(format!("{key:?} was {before:?}"));
                }
            }
            Err(status) => return Ok(Err(status)),
        }
    }
    let request = pb::DefragmentRequest {};
    Ok(client.maintenance.defragment(request).await.map(|_| ()))
}

fn last_line(log: &str) -> String {
    log.lines().last().unwrap_or_default().to_owned()
}
