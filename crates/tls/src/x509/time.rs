//! Times in certificates, which have two formats.

use super::der::Der;

const UTC_TIME: u8 = 0x17;
const GENERALIZED_TIME: u8 = 0x18;
const DAY_SECS: i64 = 24 * 60 * 60;

/// Parses the next time, in seconds since 1970.
pub fn read(der: &mut Der<'_>) -> Option<i64> {
    let value = der.value()?;
    let text = value.contents.bytes();
    match value.tag {
        UTC_TIME => {
            let (year, rest) = digits(text, 2)?;
            // X.509 interprets 50 to 99 as 1950 to 1999.
            let century = if year < 50 { 2000 } else { 1900 };
            // Go accepts times without seconds as well.
            at(century + year, rest, true).or_else(|| at(century + year, rest, false))
        }
        GENERALIZED_TIME => {
            let (year, rest) = digits(text, 4)?;
            at(year, rest, true)
        }
        _ => None,
    }
}

/// Parses the part after the year: `MMDDhhmm`, optional seconds, and a time zone.
fn at(year: i64, text: &[u8], has_seconds: bool) -> Option<i64> {
    let (month, rest) = digits(text, 2)?;
    let (day, rest) = digits(rest, 2)?;
    let (hour, rest) = digits(rest, 2)?;
    let (minute, rest) = digits(rest, 2)?;
    let (second, rest) = match has_seconds {
        true => digits(rest, 2)?,
        false => (0, rest),
    };
    let is_valid = (1..=12).contains(&month)
        && (1..=days_in(year, month)).contains(&day)
        && hour < 24
        && minute < 60
        && second < 60;
    let seconds = days_to(year, month) + day - 1;
    let seconds = seconds * DAY_SECS + (hour * 60 + minute) * 60 + second;
    is_valid.then_some(seconds - zone(rest)?)
}

/// Offset from UTC in seconds. `Z` is the only valid form of a zero offset.
fn zone(text: &[u8]) -> Option<i64> {
    let (sign, rest) = match text {
        b"Z" => return Some(0),
        [b'+', rest @ ..] => (1, rest),
        [b'-', rest @ ..] => (-1, rest),
        _ => return None,
    };
    let (hours, rest) = digits(rest, 2)?;
    let (minutes, rest) = digits(rest, 2)?;
    let is_valid = rest.is_empty() && hours <= 24 && minutes < 60 && hours + minutes > 0;
    is_valid.then_some(sign * (hours * 60 + minutes) * 60)
}

fn digits(text: &[u8], count: usize) -> Option<(i64, &[u8])> {
    let (digits, rest) = text.split_at_checked(count)?;
    let number = digits.iter().try_fold(0, |sum, digit| {
        let is_digit = digit.is_ascii_digit();
        is_digit.then(|| sum * 10 + i64::from(digit - b'0'))
    });
    Some((number?, rest))
}

fn is_leap(year: i64) -> bool {
    year % 4 == 0 && (year % 100 != 0 || year % 400 == 0)
}

fn days_in(year: i64, month: i64) -> i64 {
    match month {
        2 => 28 + i64::from(is_leap(year)),
        4 | 6 | 9 | 11 => 30,
        _ => 31,
    }
}

/// Days from 1970 to the first day of a month; negative before 1970.
fn days_to(year: i64, month: i64) -> i64 {
    let before = year - 1;
    let leap_days = before / 4 - before / 100 + before / 400;
    let months: i64 = (1..month).map(|month| days_in(year, month)).sum();
    const DAYS_TO_1970: i64 = 719_162;
    before * 365 + leap_days + months - DAYS_TO_1970
}

#[cfg(test)]
mod tests {
    use super::*;

    fn time(tag: u8, text: &str) -> Option<i64> {
        let length = u8::try_from(text.len()).unwrap();
        let bytes = [&[tag, length], text.as_bytes()].concat();
        read(&mut Der::new(&bytes))
    }

    #[test]
    fn both_time_formats_are_parsed() {
        let table = [
            (UTC_TIME, "700101000000Z", Some(0)),
            (UTC_TIME, "491231235959Z", Some(2_524_607_999)),
            (UTC_TIME, "500101000000Z", Some(-631_152_000)),
            (UTC_TIME, "2402291200Z", Some(1_709_208_000)),
            (UTC_TIME, "240229120000+0100", Some(1_709_204_400)),
            (UTC_TIME, "230229120000Z", None),
            (UTC_TIME, "240229120000+0000", None),
            (UTC_TIME, "240229120000", None),
            (UTC_TIME, "24022912000Z", None),
            (GENERALIZED_TIME, "20500101000000Z", Some(2_524_608_000)),
            (GENERALIZED_TIME, "99991231235959Z", Some(253_402_300_799)),
            (GENERALIZED_TIME, "00010101000000Z", Some(-62_135_596_800)),
            (GENERALIZED_TIME, "20240101000000.5Z", None),
            (GENERALIZED_TIME, "202401010000Z", None),
            (GENERALIZED_TIME, "20241301000000Z", None),
            (4, "700101000000Z", None),
        ];
        for (tag, text, expected) in table {
            assert_eq!(time(tag, text), expected, "{text}");
        }
    }
}
