//! Decides which waiting processes may get the data of a cluster with authentication.

use crate::{
    secrets::Secrets,
    steps::REPORT_EVERY,
    survey::{Answer, Survey},
};
use parking_lot::Mutex;
use std::sync::{Arc, Once};
use sternpost_storage::AuthStore;
use sternpost_tls::TlsDialer;
use tokio::time::Instant;

/// What a process needs if the cluster has authentication.
pub const NEEDS_SECRET: &str = "with authentication, joining needs root's password in --sternpost-root-password-file, a secret --initial-cluster-token, or peer certificates";

/// A member's check of waiting processes.
pub struct Admission {
    tls: Arc<TlsDialer>,
    /// When a refusal was last logged.
    reported: Mutex<Option<Instant>>,
    warned: Once,
}

impl Admission {
    pub fn new(tls: Arc<TlsDialer>) -> Self {
        Self {
            tls,
            reported: Mutex::default(),
            warned: Once::new(),
        }
    }

    /// Removes the waiting processes that have proved no secret.
    pub async fn filter(&self, survey: &mut Survey, secrets: &Secrets, auth: &AuthStore) {
        if !secrets.are_needed(auth) {
            return;
        }
        self.warned.call_once(|| {
            if !secrets.has_any() && !self.tls.has_authorities() {
                tracing::warn!("membership: this member couldn't join again after losing its data: {NEEDS_SECRET}");
            }
        });
        let waiting = survey
            .answers
            .extract_if(.., |_, it| it.status.cluster_id == 0);
        for (id, answer) in Vec::from_iter(waiting) {
            let status = &answer.status;
            if secrets.has_secret_token() && secrets.shares_token(status)
                || self.has_certificate(&answer)
                || secrets.shares_password(status, auth).await
            {
                survey.answers.insert(id, answer);
            } else {
                self.report(&status.name);
            }
        }
    }

    fn has_certificate(&self, answer: &Answer) -> bool {
        let mut urls = answer.status.peer_urls.iter();
        answer.reached_at.is_some()
            && urls.all(|url| url.starts_with("https://"))
            && self.tls.has_authorities()
    }

    fn report(&self, name: &str) {
        let mut reported = self.reported.lock();
        if reported.is_none_or(|at| at.elapsed() >= REPORT_EVERY) {
            *reported = Some(Instant::now());
            tracing::warn!("membership: ignoring the process {name:?}: {NEEDS_SECRET}");
        }
    }
}
