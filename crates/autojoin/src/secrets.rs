//! Proves that a process knows the cluster's token or root password, without sending either.
//!
//! A proof is an HMAC of the process's ID, name and URLs. So a copy of it admits only that process.

use aws_lc_rs::{constant_time::verify_slices_are_equal, hmac};
use bytes::Bytes;
use parking_lot::Mutex;
use prost::Message as _;
use std::{path::PathBuf, time::Duration};
use sternpost_auth::{salt_of, with_salt};
use sternpost_config::Config;
use sternpost_proto::internal::{Node, PeerStatus};
use sternpost_storage::AuthStore;
use tokio::{task::spawn_blocking, time::Instant};

/// The defaults of etcd and of the chart, and the token in etcd's manual.
const WELL_KNOWN: [&str; 4] = ["", "etcd-cluster", "etcd-cluster-k8s", "etcd-cluster-1"];
/// A caller that sends the token without a proof understands only that form, and gets it for this long.
const ANSWER_IN_KIND: Duration = Duration::from_secs(30);

/// The secrets of this process.
pub struct Secrets {
    token: String,
    password_file: PathBuf,
    /// When a caller has last sent the token without a proof.
    heard_token: Mutex<Option<Instant>>,
    /// The last password and salt, and their hash.
    hashed: Mutex<Option<((String, String), Bytes)>>,
}

impl Secrets {
    pub fn new(config: &Config) -> Self {
        Self {
            token: config.initial_cluster_token.clone(),
            password_file: config.sternpost_root_password_file.clone(),
            heard_token: Mutex::default(),
            hashed: Mutex::default(),
        }
    }

    /// Whether authentication is on, or will be before this member serves.
    pub fn are_needed(&self, auth: &AuthStore) -> bool {
        auth.is_enabled() || self.has_password()
    }

    /// Whether this process could prove a secret.
    pub fn has_any(&self) -> bool {
        self.has_password() || self.has_secret_token()
    }

    fn has_password(&self) -> bool {
        !self.password_file.as_os_str().is_empty()
    }

    /// Whether the token is a secret.
    pub fn has_secret_token(&self) -> bool {
        !WELL_KNOWN.contains(&self.token.as_str())
    }

    /// Adds the proofs to this process's status.
    pub fn sign(&self, status: &mut PeerStatus) {
        status.token_proof = proof(self.token.as_bytes(), status);
        if let Some((_, hash)) = self
            .hashed
            .lock()
            .as_ref()
            .filter(|_| status.cluster_id == 0)
        {
            status.password_proof = proof(checksum(hash), status);
        }
    }

    /// The token for a request; empty unless sending it reveals nothing new.
    pub fn public_token(&self) -> String {
        let was_sent = self
            .heard_token
            .lock()
            .is_some_and(|at| at.elapsed() < ANSWER_IN_KIND);
        let is_public = was_sent || !self.has_secret_token();
        if is_public {
            self.token.clone()
        } else {
            String::new()
        }
    }

    /// Whether another process has this one's token.
    pub fn shares_token(&self, other: &PeerStatus) -> bool {
        if !other.token_proof.is_empty() {
            return is_proof(&other.token_proof, self.token.as_bytes(), other);
        }
        let is_same =
            verify_slices_are_equal(other.token.as_bytes(), self.token.as_bytes()).is_ok();
        if is_same {
            *self.heard_token.lock() = Some(Instant::now());
        }
        is_same
    }

    /// Whether a waiting process has root's password, or the one in this member's file. After a
    /// restore, root has the password of the backup.
    pub async fn shares_password(&self, other: &PeerStatus, auth: &AuthStore) -> bool {
        let knows = |hash: &[u8]| {
            !checksum(hash).is_empty() && is_proof(&other.password_proof, checksum(hash), other)
        };
        let root = root_hash(auth);
        !other.password_proof.is_empty()
            && (knows(root) || self.hash(salt_of(root)).await.is_some_and(|it| knows(&it)))
    }

    /// Hashes the password that the file has now, and keeps the hash for [`Self::sign`].
    pub async fn hash(&self, salt: String) -> Option<Bytes> {
        let (file, last) = (self.password_file.clone(), self.hashed.lock().clone());
        let hashing = move || {
            let password = sternpost_text::read_line(&file)
                .ok()
                .filter(|it| !it.is_empty());
            let input = (password?, salt);
            let known = last.filter(|last| last.0 == input);
            known.or_else(|| with_salt(&input.0, &input.1).map(|hash| (input, hash)))
        };
        let hashed = spawn_blocking(hashing).await.ok()?;
        self.hashed.lock().clone_from(&hashed);
        Some(hashed?.1)
    }
}

/// The salt with which a waiting process must hash its password.
pub fn root_salt(auth: &AuthStore) -> String {
    salt_of(root_hash(auth))
}

fn root_hash(auth: &AuthStore) -> &[u8] {
    auth.user("root").map_or(&[], |root| &root.password_hash)
}

/// The part of a hash after its version, cost and salt.
fn checksum(hash: &[u8]) -> &[u8] {
    hash.get(29..).unwrap_or_default()
}

fn proof(key: &[u8], of: &PeerStatus) -> Bytes {
    let identity = Node {
        id: of.member_id,
        name: of.name.clone(),
        peer_urls: of.peer_urls.clone(),
        ..Node::default()
    };
    let key = hmac::Key::new(hmac::HMAC_SHA256, key);
    Bytes::copy_from_slice(hmac::sign(&key, &identity.encode_to_vec()).as_ref())
}

fn is_proof(given: &[u8], key: &[u8], of: &PeerStatus) -> bool {
    verify_slices_are_equal(given, &proof(key, of)).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_token(token: &str) -> Secrets {
        Secrets::new(&Config {
            initial_cluster_token: token.to_owned(),
            ..Config::default()
        })
    }

    #[test]
    fn a_proof_admits_only_its_own_process() {
        let (own, mut status) = (with_token("secret"), PeerStatus::default());
        own.sign(&mut status);
        assert!(own.shares_token(&status) && !with_token("other").shares_token(&status));
        status.peer_urls.push("http://elsewhere:2380".to_owned());
        assert!(!own.shares_token(&status));
    }

    #[tokio::test(start_paused = true)]
    async fn a_secret_token_is_sent_only_after_the_previous_release_has_sent_it() {
        assert_eq!(with_token("etcd-cluster").public_token(), "etcd-cluster");
        let own = with_token("secret");
        for (token, expected) in [("guess", ""), ("secret", "secret")] {
            let token = token.to_owned();
            own.shares_token(&PeerStatus {
                token,
                ..PeerStatus::default()
            });
            assert_eq!(own.public_token(), expected);
        }
        tokio::time::advance(ANSWER_IN_KIND).await;
        assert_eq!(own.public_token(), "");
    }

    #[tokio::test]
    async fn a_root_without_a_password_admits_nobody() {
        let mut status = PeerStatus::default();
        status.password_proof = proof(&[], &status);
        assert!(
            !with_token("")
                .shares_password(&status, &AuthStore::default())
                .await
        );
    }
}
