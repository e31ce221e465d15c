//! A cache of verified tokens, because verifying a public-key signature takes longer than the
//! rest of a request.

use parking_lot::Mutex;
use std::{collections::HashMap, mem, sync::Arc};

/// The maximum number of tokens in each of the cache's two generations. When the new generation is
/// full, it replaces the old generation. This evicts the tokens that haven't been used since the
/// previous replacement.
const TOKENS_MAX: usize = 2 << 10;
/// Longer tokens are not cached.
const TOKEN_BYTES_MAX: usize = 2 << 10;
/// The most memory that a token takes with its claims.
const ENTRY_BYTES: usize = TOKEN_BYTES_MAX + 256;

/// A cache of the claims of verified tokens. It holds at most twice [`TOKENS_MAX`] tokens.
pub(super) struct VerifiedTokens<T>(Mutex<Generations<T>>);

struct Generations<T> {
    tokens_max: usize,
    new: HashMap<Box<str>, Arc<T>>,
    old: HashMap<Box<str>, Arc<T>>,
}

impl<T> VerifiedTokens<T> {
    pub(super) fn new() -> Self {
        Self(Mutex::new(Generations {
            tokens_max: TOKENS_MAX,
            new: HashMap::new(),
            old: HashMap::new(),
        }))
    }

    /// See [`crate::Tokens::limit`].
    pub(super) fn limit(&self, bytes: usize) {
        self.0.lock().tokens_max = TOKENS_MAX.min(bytes / 2 / ENTRY_BYTES);
    }

    /// See [`crate::Tokens::memory_bytes`].
    pub(super) fn memory_bytes(&self) -> usize {
        let verified = self.0.lock();
        (verified.new.len() + verified.old.len()) * ENTRY_BYTES
    }

    /// The claims of a recently verified token.
    pub(super) fn get(&self, token: &str) -> Option<Arc<T>> {
        let mut verified = self.0.lock();
        if let Some(claims) = verified.new.get(token) {
            return Some(claims.clone());
        }
        let (token, claims) = verified.old.remove_entry(token)?;
        verified.add(token, claims.clone());
        Some(claims)
    }

    /// Caches a token whose signature is valid.
    pub(super) fn put(&self, token: &str, claims: &Arc<T>) {
        if token.len() <= TOKEN_BYTES_MAX {
            self.0.lock().add(token.into(), claims.clone());
        }
    }
}

impl<T> Generations<T> {
    fn add(&mut self, token: Box<str>, claims: Arc<T>) {
        if self.new.len() >= self.tokens_max {
            self.old = mem::take(&mut self.new);
        }
        self.new.insert(token, claims);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cache_is_bounded_and_keeps_recently_used_tokens() {
        let verified = VerifiedTokens::new();
        let claims = Arc::new(());
        verified.put("used", &claims);
        for number in 0..10 * TOKENS_MAX {
            verified.put(&number.to_string(), &claims);
            assert!(verified.get("used").is_some());
        }
        let generations = verified.0.lock();
        assert!(generations.new.len() + generations.old.len() <= 2 * TOKENS_MAX);
        drop(generations);
        assert!(verified.get("0").is_none());
        verified.put(&"x".repeat(TOKEN_BYTES_MAX + 1), &claims);
        assert!(verified.get(&"x".repeat(TOKEN_BYTES_MAX + 1)).is_none());
    }

    /// A token with a 4096-bit RSA signature has about 800 bytes.
    #[test]
    fn cache_holds_the_tokens_of_a_thousand_clients() {
        let verified = VerifiedTokens::new();
        let token = |client: usize| format!("{client:x>800}");
        for client in 0..1000 {
            verified.put(&token(client), &Arc::new(client));
        }
        for client in 0..1000 {
            assert_eq!(verified.get(&token(client)).as_deref(), Some(&client));
        }
    }

    #[test]
    fn cache_stays_within_a_lower_limit() {
        let verified = VerifiedTokens::new();
        verified.limit(100_000);
        (0..1000).for_each(|number| verified.put(&number.to_string(), &Arc::new(())));
        assert!((40_000..=100_000).contains(&verified.memory_bytes()));
    }
}
