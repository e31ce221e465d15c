//! Generates keys and values from a seed, so that both servers get the same data.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

/// The kind of values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Random bytes, which don't compress.
    Random,
    /// JSON objects like the custom resources that a Kubernetes API server stores.
    Json,
}

/// An ordered set of keys, and their values.
#[derive(Clone, Copy, Debug)]
pub struct Content {
    /// The kind of values.
    pub kind: Kind,
    /// Size of each value.
    pub bytes: usize,
    /// The seed of the values. It doesn't affect the keys.
    pub seed: u64,
}

/// Number of objects in each namespace. Keys sort in the order of their numbers.
const PER_NAMESPACE: u64 = 1000;
const WORDS: [&str; 16] = [
    "ready",
    "pending",
    "replica",
    "container",
    "volume",
    "schedule",
    "image",
    "probe",
    "restart",
    "node",
    "policy",
    "service",
    "default",
    "update",
    "observed",
    "condition",
];

impl Content {
    /// The key with this number. Keys sort in the order of their numbers.
    #[must_use]
    pub fn key(&self, number: u64) -> Vec<u8> {
        let key = match self.kind {
            Kind::Random => format!("key-{number:010}"),
            Kind::Json => format!(
                "/registry/widgets/team-{:06}/app-{number:010}",
                number / PER_NAMESPACE
            ),
        };
        key.into_bytes()
    }

    /// The end of the range that contains all keys.
    #[must_use]
    pub fn end(&self) -> Vec<u8> {
        match self.kind {
            Kind::Random => b"key.".to_vec(),
            Kind::Json => b"/registry/widgets0".to_vec(),
        }
    }

    /// The value of the key with this number.
    #[must_use]
    pub fn value(&self, number: u64) -> Vec<u8> {
        let mut rng = StdRng::seed_from_u64(self.seed ^ number.wrapping_mul(0x9E37_79B9_7F4A_7C15));
        match self.kind {
            Kind::Random => {
                let mut value = vec![0; self.bytes];
                rng.fill(&mut value[..]);
                value
            }
            Kind::Json => object(number, self.bytes, &mut rng).into_bytes(),
        }
    }
}

/// A JSON object of exactly `bytes` bytes. It is longer if `bytes` is too small for its fixed
/// fields.
fn object(number: u64, bytes: usize, rng: &mut StdRng) -> String {
    let uid: u128 = rng.random();
    let mut text = format!(
        "{{\"apiVersion\":\"example.org/v1\",\"kind\":\"Widget\",\"metadata\":{{\"name\":\"app-{number:010}\",\
         \"namespace\":\"team-{:06}\",\"uid\":\"{uid:032x}\",\"generation\":{}}},\"status\":{{\"note\":\"",
        number / PER_NAMESPACE,
        rng.random_range(1..50)
    );
    let tail = "\"}}";
    let body_bytes = bytes.saturating_sub(tail.len());
    while text.len() < body_bytes {
        push_word(&mut text, rng);
    }
    let least = text.find("note").expect("it was written above") + "note\":\"".len();
    text.truncate(body_bytes.max(least));
    text + tail
}

/// Appends a random word with a number below 100, such as `ready-42 `. It avoids `write!`, which
/// would take most of a core from the server during a load of gigabytes.
fn push_word(text: &mut String, rng: &mut StdRng) {
    text.push_str(WORDS[rng.random_range(0..WORDS.len())]);
    text.push('-');
    let number: u8 = rng.random_range(0..100);
    if number >= 10 {
        text.push(char::from(b'0' + number / 10));
    }
    text.push(char::from(b'0' + number % 10));
    text.push(' ');
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_have_the_requested_size_and_are_deterministic() {
        for (kind, bytes) in [(Kind::Random, 256), (Kind::Json, 256), (Kind::Json, 2048)] {
            let content = Content {
                kind,
                bytes,
                seed: 7,
            };
            assert_eq!(content.value(123_456).len(), bytes);
            assert_eq!(content.value(5), content.value(5));
            assert_ne!(content.value(5), content.value(6));
            assert!(content.key(99) < content.key(1000) && content.key(1_999_999) < content.end());
        }
    }
}
