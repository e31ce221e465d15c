//! Simple tokens: sixteen random letters and the log index of the login, such as
//! `kXoJbYZtRmQwErTy.17`.
//!
//! Each member records a login when it applies the entry. The log contains only a digest of the
//! letters, so reading the log doesn't give access to tokens. While the cluster has etcd members,
//! logins have etcd's form: the log contains the letters, and the token names the index before.

use aws_lc_rs::{constant_time::verify_slices_are_equal, digest};
use bytes::Bytes;
use parking_lot::Mutex;
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};
use sternpost_proto::internal::Login;
use sternpost_storage::AuthStore;

const LETTERS: &[u8] = b"abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ";
const LETTERS_COUNT: usize = 16;

/// The lifetime of an unused token if `--auth-token-ttl` is 0, as in etcd.
const TTL_DEFAULT: Duration = Duration::from_secs(300);
/// The maximum number of tokens. One user may have them all, because a fleet of clients often shares
/// a user.
const TOKENS_MAX: usize = 110_000;
/// The memory of a token, just after the table has grown.
const TOKEN_BYTES: usize = 240;
/// One token in this many is evicted from a full table, because choosing them takes a pass over it.
const TOKENS_PER_EVICTED: usize = 32;

/// The simple tokens that this member has recorded.
pub struct SimpleTokens {
    ttl: Duration,
    tokens_max: AtomicUsize,
    known: Mutex<TokenTable>,
}

#[derive(Default)]
struct TokenTable {
    /// Tokens by the log index that they name.
    tokens: HashMap<u64, Token>,
    by_user: BTreeMap<Arc<str>, BTreeSet<u64>>,
    /// When expired tokens were last removed.
    swept: Option<Instant>,
}

struct Token {
    user: Arc<str>,
    digest: Bytes,
    /// Whether the login's entry is the one after the index that the token names.
    is_etcds: bool,
    used: Instant,
}

/// The random letters of a token whose login is not applied yet.
pub struct NewToken(String);

impl NewToken {
    /// Generates random letters from a cryptographically secure generator.
    pub fn generate() -> Self {
        let letter = |_| char::from(LETTERS[rand::random_range(0..LETTERS.len())]);
        Self((0..LETTERS_COUNT).map(letter).collect())
    }

    /// The digest that is stored in the log.
    pub fn digest(&self) -> Bytes {
        digest_of(&self.0)
    }

    /// The letters themselves, for etcd members.
    pub fn letters(&self) -> &str {
        &self.0
    }

    /// The complete token, which names the log index `index`.
    pub fn with_index(&self, index: u64) -> String {
        format!("{}.{index}", self.0)
    }
}

/// The log index in a token; `None` if it is not a simple token.
pub fn index_of(token: &str) -> Option<u64> {
    let (letters, index) = token.split_once('.')?;
    // Leading zeros and signs are rejected, so that a token has only one spelling.
    let is_plain =
        letters.len() == LETTERS_COUNT && index.starts_with(|c| ('1'..='9').contains(&c));
    is_plain.then(|| index.parse().ok())?
}

fn digest_of(letters: &str) -> Bytes {
    Bytes::copy_from_slice(digest::digest(&digest::SHA256, letters.as_bytes()).as_ref())
}

impl SimpleTokens {
    /// Starts without any tokens.
    pub fn new(ttl: Duration) -> Self {
        Self {
            ttl: if ttl.is_zero() { TTL_DEFAULT } else { ttl },
            tokens_max: TOKENS_MAX.into(),
            known: Mutex::default(),
        }
    }

    /// See [`crate::Tokens::limit`].
    pub(crate) fn limit(&self, bytes: usize) {
        let tokens_max = TOKENS_MAX.min(bytes / TOKEN_BYTES);
        self.tokens_max.store(tokens_max, Relaxed);
    }

    /// See [`crate::Tokens::memory_bytes`].
    pub(crate) fn memory_bytes(&self) -> usize {
        let mut known = self.known.lock();
        known.sweep(Instant::now(), self.ttl);
        known.tokens.len() * TOKEN_BYTES
    }

    /// Records a login that was applied at log index `index`.
    pub fn record_login(&self, index: u64, login: &Login) {
        self.record_login_at(index, login, Instant::now());
    }

    fn record_login_at(&self, index: u64, login: &Login, now: Instant) {
        let is_etcds = !login.etcd_letters.is_empty();
        let index = index.saturating_sub(is_etcds.into());
        let mut known = self.known.lock();
        known.sweep(now, self.ttl);
        let tokens_max = self.tokens_max.load(Relaxed);
        if let Some(excess) = known.tokens.len().checked_sub(tokens_max) {
            known.evict(excess + tokens_max / TOKENS_PER_EVICTED);
        }
        let user: Arc<str> = match known.by_user.get_key_value(login.user.as_str()) {
            Some((user, _)) => user.clone(),
            None => login.user.as_str().into(),
        };
        known.by_user.entry(user.clone()).or_default().insert(index);
        // Copy the digest, because a reference to the entry's bytes would keep a larger buffer
        // alive.
        let digest = if is_etcds {
            digest_of(&login.etcd_letters)
        } else {
            Bytes::copy_from_slice(&login.token_digest)
        };
        let token = Token {
            user,
            digest,
            is_etcds,
            used: now,
        };
        known.tokens.insert(index, token);
    }

    /// Whether the login of a token may come after the first `applied` entries.
    pub fn may_follow(&self, token: &str, applied: u64) -> bool {
        index_of(token).is_some_and(|index| {
            index >= applied
                || index + 1 == applied && !self.known.lock().tokens.contains_key(&index)
        })
    }

    /// Returns the user of a token, or `None` if the token is invalid. A token becomes invalid when
    /// it expires, when its user is deleted, when the user's password changes, or when
    /// authentication is re-enabled.
    pub fn user(&self, token: &str, auth: &AuthStore) -> Option<Arc<str>> {
        self.user_at(token, auth, Instant::now())
    }

    fn user_at(&self, token: &str, auth: &AuthStore, now: Instant) -> Option<Arc<str>> {
        let index = index_of(token)?;
        let digest = digest_of(&token[..LETTERS_COUNT]);
        let mut known = self.known.lock();
        let found = known.tokens.get_mut(&index)?;
        verify_slices_are_equal(&found.digest, &digest).ok()?;
        if now.duration_since(found.used) >= self.ttl {
            known.forget(index);
            return None;
        }
        let user = auth.user(&found.user)?;
        let logged_in = index + u64::from(found.is_etcds);
        if logged_in <= auth.enabled_index() || logged_in <= user.password_index {
            return None;
        }
        found.used = now;
        Some(found.user.clone())
    }
}

impl TokenTable {
    /// Removes expired tokens, at most 16 times per `ttl`.
    fn sweep(&mut self, now: Instant, ttl: Duration) {
        if self
            .swept
            .is_some_and(|swept| now.duration_since(swept) < ttl / 16)
        {
            return;
        }
        self.swept = Some(now);
        let expired = |token: &Token| now.duration_since(token.used) >= ttl;
        let expired: Vec<u64> = self
            .tokens
            .iter()
            .filter(|(_, token)| expired(token))
            .map(|(index, _)| *index)
            .collect();
        expired.into_iter().for_each(|index| self.forget(index));
        self.tokens.shrink_to(2 * self.tokens.len());
    }

    /// Evicts the least recently used tokens of the users that have the most. So a user's logins never
    /// invalidate a token of a user that has fewer.
    fn evict(&mut self, count: usize) {
        let mut ranked = Vec::with_capacity(self.tokens.len());
        for own in self.by_user.values() {
            let mut own: Vec<_> = own
                .iter()
                .map(|index| (self.tokens[index].used, *index))
                .collect();
            own.sort_unstable();
            let newest_first = own.into_iter().rev().enumerate();
            ranked.extend(newest_first.map(|(rank, (_, index))| (Reverse(rank), index)));
        }
        let (evicted, ..) = ranked.select_nth_unstable(count);
        evicted.iter().for_each(|(_, index)| self.forget(*index));
    }

    fn forget(&mut self, index: u64) {
        let Some(token) = self.tokens.remove(&index) else {
            return;
        };
        if let Some(own) = self.by_user.get_mut(&token.user) {
            own.remove(&index);
            if own.is_empty() {
                self.by_user.remove(&token.user);
            }
        }
    }
}

#[cfg(test)]
mod tests;
