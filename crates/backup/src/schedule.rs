//! When backups are due.

use anyhow::anyhow;
use chrono::{DateTime, Utc};
use croner::{Cron, parser::CronParser};

/// A schedule in cron syntax, in UTC.
#[derive(Clone, Debug)]
pub struct Schedule(Cron);

impl Schedule {
    /// Parses five fields, such as `0 */12 * * *`, or a name, such as `@hourly`.
    pub fn parse(text: &str) -> anyhow::Result<Self> {
        let fields = text.split_whitespace().count();
        let wrong = |why: &str| {
            anyhow!(
                "{text:?} is not a schedule ({why}): write minute, hour, day, month and weekday, such as \"0 */12 * * *\", or @hourly"
            )
        };
        if fields != 5 && !text.trim().starts_with('@') {
            return Err(wrong(&format!("{fields} fields instead of 5")));
        }
        // "Sloppy" ranges are steps with only a start, such as `0/10`.
        let parser = CronParser::builder().sloppy_ranges(true).build();
        let cron = parser
            .parse(text.trim())
            .map_err(|error| wrong(&error.to_string()))?;
        match cron.find_next_occurrence(&DateTime::UNIX_EPOCH, true) {
            Ok(_) => Ok(Self(cron)),
            Err(_) => Err(wrong("no year has this date")),
        }
    }

    /// Whether a backup is due at `now`, if the last one was taken at `last`.
    #[must_use]
    pub fn is_due(&self, last: Option<DateTime<Utc>>, now: DateTime<Utc>) -> bool {
        let slot = self.0.find_previous_occurrence(&now, true);
        last.is_none_or(|last| slot.is_ok_and(|slot| last < slot))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(time: &str) -> DateTime<Utc> {
        format!("2026-12-24T{time}Z").parse().unwrap()
    }

    #[test]
    fn each_slot_is_used_once() {
        let schedule = Schedule::parse("0 */12 * * *").unwrap();
        let due = |last, now| schedule.is_due(Some(at(last)), at(now));
        assert!(schedule.is_due(None, at("10:15:00")), "the first backup");
        assert!(!due("00:00:01", "11:59:59"));
        assert!(due("00:00:01", "12:00:00"));
        assert!(!due("12:00:00", "12:00:00"));
        // If a scheduled time was missed, the backup is still due afterwards.
        assert!(due("11:00:00", "15:00:00"));
        // The last backup may have been taken by a member whose clock is ahead.
        assert!(!due("12:00:03", "12:00:01"));
    }

    #[test]
    fn a_backup_is_not_repeated_within_its_slot() {
        let schedule = Schedule::parse("0 */12 * * *").unwrap();
        for millis in (0..12 * 3600 * 1000).step_by(1_711) {
            let taken = at("12:00:00") + chrono::TimeDelta::milliseconds(millis);
            let last = DateTime::from_timestamp(taken.timestamp(), 0);
            let now = taken + chrono::TimeDelta::milliseconds(30);
            assert!(!schedule.is_due(last, now), "{now}");
        }
    }

    #[test]
    fn a_step_may_have_only_a_start() {
        let schedule = Schedule::parse("0/10 * * * *").unwrap();
        assert!(!schedule.is_due(Some(at("12:10:00")), at("12:19:59")));
        assert!(schedule.is_due(Some(at("12:10:00")), at("12:20:00")));
    }

    #[test]
    fn a_schedule_is_written_as_for_cron() {
        for text in [
            "*/5 * * * *",
            "0 0 29 2 *",
            "30 2 * * MON-FRI",
            "@daily",
            " @hourly ",
        ] {
            assert!(Schedule::parse(text).is_ok(), "{text}");
        }
        for wrong in [
            "",
            "12h",
            "0 0 * * * *",
            "61 * * * *",
            "@sometimes",
            "0 0 30 2 *",
        ] {
            let refused = Schedule::parse(wrong).unwrap_err().to_string();
            assert!(refused.contains("is not a schedule"), "{refused}");
        }
    }
}
