//! Values of any length, and their short forms: the texts that suites record in place of the
//! values.
//!
//! Suites record every value that is written or read, in order to compare writes with reads. For a
//! long value they record only a unique name and the length, such as `3f~1400000`. The bytes of the
//! value are computed from the name and the length. [`short`] returns this short form only if every
//! byte is correct.

use bytes::Bytes;
use rand::rngs::StdRng;
use rand::{Rng as _, RngExt, SeedableRng};
use std::sync::LazyLock;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use sternpost_proto::mvccpb::Event;

/// The separator between name and length. In the full value, a second separator follows the length,
/// as in `3f~1400000~...`.
const MARK: char = '~';
/// Maximum number of bytes that the name, the length and the separators take at the start of a
/// value.
const HEAD_MAX: usize = 64;
/// The maximum length of a value, 1.4 MiB. A transaction that puts such a value still stays below
/// the request limit.
const LENGTH_MAX: usize = 1_468_006;
/// One value in this many is long.
const LONG_RATIO: u32 = 16;
/// Among the values that are not long, one in this many is as short as possible.
const SHORT_RATIO: u32 = 4;
/// Number of positions in [`NOISE`] at which a long value can begin.
const OFFSETS: usize = 1 << 16;

/// Incompressible bytes.
static NOISE: LazyLock<Vec<u8>> = LazyLock::new(|| {
    let mut noise = vec![0; LENGTH_MAX + OFFSETS];
    StdRng::seed_from_u64(0).fill_bytes(&mut noise);
    noise
});

/// Draws the values of a run. Each value is unique.
#[derive(Default)]
pub struct Values {
    any_length: AtomicBool,
    drawn: AtomicU64,
}

impl Values {
    /// Sets whether the lengths of values vary from one byte to 1.4 MiB.
    pub fn set_any_length(&self, any_length: bool) {
        self.any_length.store(any_length, Ordering::Relaxed);
    }

    /// Draws a value and returns its short form. Returns the caller's value `usual` unchanged,
    /// unless the draw picks a long value or a value of minimal length.
    pub fn draw(&self, rng: &mut StdRng, usual: String) -> String {
        if !self.any_length.load(Ordering::Relaxed) {
            return usual;
        }
        if rng.random_ratio(1, LONG_RATIO) {
            // Logarithmic: lengths from 10 to 100 bytes are as frequent as those from 100 to 1000.
            let exponent = rng.random_range(0.0..(LENGTH_MAX as f64).ln());
            return format!("{}{MARK}{}", self.name(), exponent.exp() as usize);
        }
        if rng.random_ratio(1, SHORT_RATIO) {
            self.name()
        } else {
            usual
        }
    }

    /// Returns a unique name for a value: the shortest name that no earlier value has.
    fn name(&self) -> String {
        const DIGITS: &[u8] = b"0123456789abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ";
        let base = DIGITS.len() as u64;
        let mut number = self.drawn.fetch_add(1, Ordering::Relaxed);
        let mut name = String::new();
        loop {
            name.push(char::from(DIGITS[(number % base) as usize]));
            // Subtracting 1 avoids skipping names such as `00`, which plain base 62 would treat as
            // equal to `0`.
            match (number / base).checked_sub(1) {
                None => return name,
                Some(rest) => number = rest,
            }
        }
    }
}

/// Expands a short form into the full value.
#[must_use]
pub fn long(text: &str) -> Bytes {
    let length = text
        .split_once(MARK)
        .and_then(|(_, length)| length.parse().ok());
    let mut value = format!("{text}{MARK}").into_bytes();
    let rest = length.and_then(|length: usize| length.checked_sub(value.len()));
    let Some(rest) = rest.filter(|rest| *rest <= LENGTH_MAX) else {
        return text.to_owned().into();
    };
    let offset = value
        .iter()
        .fold(0, |sum, byte| (sum * 31 + usize::from(*byte)) % OFFSETS);
    value.extend_from_slice(&NOISE[offset..offset + rest]);
    value.into()
}

/// Returns the short form of a value. For a corrupt long value, returns a text that differs from
/// the short form of every written value.
#[must_use]
pub fn short(value: &[u8]) -> String {
    let head = String::from_utf8_lossy(&value[..value.len().min(HEAD_MAX)]);
    let mut words = head.split(MARK);
    let (Some(name), Some(length), Some(_)) = (words.next(), words.next(), words.next()) else {
        return String::from_utf8_lossy(value).into_owned();
    };
    let text = format!("{name}{MARK}{length}");
    if long(&text) == value {
        text
    } else {
        format!("{text}, but {} other bytes", value.len())
    }
}

/// Replaces the values in an event by their short forms.
pub fn shorten(event: &mut Event) {
    for kv in [&mut event.kv, &mut event.prev_kv].into_iter().flatten() {
        kv.value = short(&kv.value).into();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn values_are_unique_and_have_any_length() {
        let (values, mut rng) = (Values::default(), StdRng::seed_from_u64(1));
        assert_eq!(values.draw(&mut rng, "usual".into()), "usual");
        values.set_any_length(true);
        let drawn = (0..20_000).map(|nth| values.draw(&mut rng, format!("1-{nth}")));
        let drawn: BTreeSet<String> = drawn.collect();
        assert_eq!(drawn.len(), 20_000);
        let lengths = drawn.iter().map(|text| long(text).len());
        let lengths: BTreeSet<usize> = lengths.collect();
        assert_eq!(lengths.first(), Some(&1));
        assert!(lengths.last().is_some_and(|most| *most > 1_300_000));
    }

    #[test]
    fn corrupt_or_truncated_long_value_changes_the_short_form() {
        for (text, length) in [("a~1400000", 1_400_000), ("Zz~40", 40)] {
            let mut value = long(text).to_vec();
            assert_eq!((value.len(), short(&value)), (length, text.to_owned()));
            *value.last_mut().expect("it has bytes") ^= 1;
            assert_ne!(short(&value), text);
            value.pop();
            assert_ne!(short(&value), text);
        }
        for text in ["a~3", "a", "", "1-2-3", "~"] {
            assert_eq!(long(text), text);
            assert_eq!(short(text.as_bytes()), text);
        }
    }
}
