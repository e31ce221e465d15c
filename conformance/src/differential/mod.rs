//! Sends the same random operations to two servers and compares everything that clients can
//! observe: responses, errors, events and hashes.
//!
//! A run works in steps:
//!
//! 1. [`generate::Generator`] draws an operation from the seed and the responses so far.
//! 2. A [`session::Session`] for each server executes it.
//! 3. [`mask::apply`] and [`versions`] remove the permitted differences from both responses.
//! 4. If the responses still differ, the run ends with a [`Difference`], which prints the command
//!    that repeats it. Otherwise [`coverage::Coverage`] counts what was tested.

pub mod counters;
pub mod coverage;
pub mod generate;
pub mod inbox;
mod large;
pub mod mask;
pub mod mixed;
pub mod op;
pub mod readers;
pub mod session;
mod ties;
pub mod users;
pub mod versions;
pub mod watch;

use crate::target::{Kind, Target};
use crate::tls::credentials::Credentials;
use coverage::Coverage;
use generate::Generator;
use op::{Op, Reply};
use session::Session;
use std::collections::BTreeMap;
use std::fmt::Write as _;
use users::{CallerClients, CallerIdentity};

/// Limit for printed operations and responses, in bytes.
const PRINT_MAX: usize = 6000;

/// The first operation on which two servers differ.
pub struct Difference {
    seed: u64,
    number: usize,
    test: &'static str,
    caller: CallerIdentity,
    op: Op,
    replies: [(&'static str, Reply); 2],
}

impl Difference {
    /// Describes the difference, with the command that reproduces it.
    #[must_use]
    pub fn report(&self) -> String {
        let mut text = format!(
            "seed {} operation {} ({}), sent by {:?}:\n{}\n",
            self.seed,
            self.number,
            self.op.kind(),
            self.caller,
            truncated(&format!("{:#?}", self.op))
        );
        let [(one, left), (other, right)] = &self.replies;
        let (left, right) = format_replies(left, right);
        let _ = writeln!(text, "--- {one} returns:\n{}", truncated(&left));
        let _ = writeln!(text, "--- {other} returns:\n{}", truncated(&right));
        let _ = write!(
            text,
            "--- {} cargo test -p sternpost-conformance --test compat -- --nocapture --include-ignored {}",
            crate::repeat_with(&[self.seed]),
            self.test
        );
        text
    }
}

/// Parameters of a run.
pub struct RunOptions<'a> {
    /// The seed of the sequence.
    pub seed: u64,
    /// Number of operations.
    pub count: usize,
    /// Name of the test, for the command that repeats the run.
    pub test: &'static str,
    /// The minor version of the second server, which is an etcd.
    pub minor: u64,
    /// Set for runs with authentication. Contains the credentials of [`users::ANONYMOUS`] and of
    /// each user that has a certificate. In such runs, the initial connection authenticates as
    /// root.
    pub users: Option<&'a BTreeMap<String, Credentials>>,
}

/// Runs a sequence of operations on two new servers. Returns the sessions, whose streams are still
/// open.
///
/// # Errors
/// With the first difference.
///
/// # Panics
/// When a server rejects a watch stream.
pub async fn run(
    options: &RunOptions<'_>,
    targets: [&Target; 2],
    coverage: &mut Coverage,
) -> Result<[Session; 2], Box<Difference>> {
    let [one, other] = targets;
    let no_users = BTreeMap::new();
    let certificates = options.users.unwrap_or(&no_users);
    let seed = options.seed;
    let mut run = Run {
        seed,
        test: options.test,
        minor: options.minor,
        number: 0,
        sessions: [
            open(one, certificates).await,
            open(other, certificates).await,
        ],
        names: [one.name(), other.name()],
        generator: match options.users {
            Some(users) => Generator::with_users(seed, users.len() > 1),
            None => Generator::new(seed),
        },
        coverage,
        trace: std::env::var_os("STERNPOST_TRACE").is_some(),
    };
    for _ in 0..options.count {
        let op = run.generator.draw();
        run.step(op).await?;
    }
    while let Some(op) = run.generator.next_queued() {
        run.step(op).await?;
    }
    for op in run.generator.finish() {
        run.step(op).await?;
    }
    Ok(run.sessions)
}

/// The state of a run.
struct Run<'c> {
    seed: u64,
    test: &'static str,
    number: usize,
    minor: u64,
    sessions: [Session; 2],
    names: [&'static str; 2],
    generator: Generator,
    coverage: &'c mut Coverage,
    trace: bool,
}

impl Run<'_> {
    async fn step(&mut self, op: Op) -> Result<(), Box<Difference>> {
        for before in versions::preparation(self.minor, &op, self.generator.now()) {
            self.compare(before).await?;
        }
        self.compare(op).await?;
        self.number += 1;
        Ok(())
    }

    /// Executes an operation on both servers, unless etcd's version rules that out.
    async fn execute(&mut self, caller: &CallerIdentity, op: &Op) -> Option<[Reply; 2]> {
        let [one, other] = &mut self.sessions;
        if self.minor == versions::NEWEST {
            return Some(tokio::join!(one.run(caller, op), other.run(caller, op)).into());
        }
        if versions::skips(self.minor, op, caller, self.generator.now()) {
            return None;
        }
        let ours = one.run(caller, op).await;
        if versions::is_newer_refusal(self.minor, op, &ours) {
            return None;
        }
        Some([ours, other.run(caller, op).await])
    }

    async fn compare(&mut self, op: Op) -> Result<(), Box<Difference>> {
        let caller = self.generator.caller(&op);
        let Some(replies) = self.execute(&caller, &op).await else {
            return Ok(());
        };
        let [left, right] = replies.map(|it| versions::mask(self.minor, &op, mask::apply(&op, it)));
        if self.trace {
            println!(
                "{} {} {caller:?} {op:?} => {left:?}",
                self.seed, self.number
            );
        }
        let broken =
            |reply: &Reply| matches!(reply, Reply::Settled(_, broken) if !broken.is_empty());
        if left != right || broken(&left) {
            return Err(Box::new(Difference {
                seed: self.seed,
                number: self.number,
                test: self.test,
                caller,
                op,
                replies: [(self.names[0], left), (self.names[1], right)],
            }));
        }
        let now = self.generator.now();
        self.coverage.count(&caller, &op, &left, now);
        self.generator.observe(&op, &left);
        Ok(())
    }
}

async fn open(target: &Target, certificates: &BTreeMap<String, Credentials>) -> Session {
    let callers =
        CallerClients::connect(target.client().await, target.endpoint(), certificates).await;
    let session = Session::open(callers, target.name() == Kind::Etcd.name()).await;
    session.unwrap_or_else(|status| panic!("{} refuses a watch stream: {status}", target.name()))
}

/// Formats two responses. For lists of events, includes only the events that differ.
fn format_replies(left: &Reply, right: &Reply) -> (String, String) {
    let (Reply::Settled(one, broken_one), Reply::Settled(other, broken_other)) = (left, right)
    else {
        return (format!("{left:#?}"), format!("{right:#?}"));
    };
    let mut texts = (format!("{broken_one:#?}\n"), format!("{broken_other:#?}\n"));
    for (mine, theirs) in one.iter().zip(other) {
        for index in 0..mine.events.len().max(theirs.events.len()) {
            let (left, right) = (mine.events.get(index), theirs.events.get(index));
            if left != right {
                let index = format!(
                    "stream {} watch {} event {index}",
                    mine.stream, mine.watch_id
                );
                let _ = writeln!(texts.0, "{index}: {left:?}");
                let _ = writeln!(texts.1, "{index}: {right:?}");
            }
        }
    }
    texts
}

fn truncated(text: &str) -> String {
    if text.len() <= PRINT_MAX {
        return text.to_owned();
    }
    let end = text.floor_char_boundary(PRINT_MAX);
    format!("{} ... ({} bytes)", &text[..end], text.len())
}
