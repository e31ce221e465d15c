//! Bookmarkable: a progress notification means that all events up to its revision have been
//! delivered.

use super::super::change_log::ChangeLog;
use super::super::watch::Watch;
use crate::history::event::revision;

/// Finds progress notifications that arrive before an event they cover, or that have a lower
/// revision than an earlier notification.
#[must_use]
pub fn check(watch: &Watch, change_log: &ChangeLog) -> Vec<String> {
    let mut wrong = Vec::new();
    let (mut received, mut notified) = (0, 0);
    let mut due = 0;
    for response in &watch.responses {
        if let Some(event) = response.events.first() {
            if revision(event) <= notified {
                let at = revision(event);
                wrong.push(format!(
                    "{}: event of revision {at} after the notification for {notified}",
                    watch.who
                ));
            }
            received += response.events.len();
            continue;
        }
        if response.revision < notified {
            let at = response.revision;
            wrong.push(format!(
                "{}: notification for revision {at} after that for {notified}",
                watch.who
            ));
        }
        let more = change_log.between(watch.first().max(notified + 1), response.revision);
        due += more.filter(|event| watch.options.wants(event)).count();
        notified = notified.max(response.revision);
        if due > received {
            wrong.push(format!(
                "{}: notification for revision {notified} after only {received} of {due} events",
                watch.who
            ));
        }
    }
    wrong
}
