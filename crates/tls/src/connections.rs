//! The open connections whose certificates a later revocation list may name.

use super::{revoked::Revoked, verifiers::Trust, x509::Purpose};
use parking_lot::Mutex;
use rustls::pki_types::{CertificateDer, UnixTime};
use std::{
    io,
    pin::Pin,
    sync::{Arc, Weak},
    task::Context,
};
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};

/// A verified handshake.
pub struct Verified {
    /// The certificates of the other end.
    pub chain: Vec<CertificateDer<'static>>,
    /// What they were verified for.
    pub purpose: Purpose,
    /// What they were verified with.
    pub trust: Trust,
    /// When they were verified.
    pub time: UnixTime,
}

impl Verified {
    /// Repeats the verification with a later list alone. So a connection outlives the expiry of its
    /// certificate and the removal of its CA, as in etcd.
    fn is_revoked_by(&self, list: &Arc<Revoked>) -> bool {
        let trust = Trust {
            revoked: Some(list.clone()),
            ..self.trust.clone()
        };
        self.trust
            .revoked
            .as_ref()
            .is_none_or(|own| list.is_later_than(own))
            && self.chain.split_first().is_some_and(|(leaf, others)| {
                trust.verify(leaf, others, self.purpose, self.time).is_err()
            })
    }
}

type Entry = (Verified, CancellationToken);

/// The connections of one side.
#[derive(Default)]
pub struct Connections(Mutex<Listed>);

#[derive(Default)]
struct Listed {
    open: Vec<Weak<Entry>>,
    /// The last revocation list that could be read.
    last: Option<Arc<Revoked>>,
}

/// A connection's place in [`Connections`].
pub struct Revocable {
    revoked: Pin<Box<WaitForCancellationFutureOwned>>,
    _entry: Arc<Entry>,
}

impl Connections {
    /// Adds a connection. The list may have changed during its handshake.
    pub fn add(&self, verified: Verified) -> Revocable {
        let entry = Arc::new((verified, CancellationToken::new()));
        let list = {
            let Listed { open, last } = &mut *self.0.lock();
            if open.len() == open.capacity() {
                open.retain(|it| it.strong_count() > 0);
                open.reserve(open.len());
            }
            open.push(Arc::downgrade(&entry));
            last.clone()
        };
        list.iter().for_each(|list| apply(list, &entry));
        Revocable {
            revoked: Box::pin(entry.1.clone().cancelled_owned()),
            _entry: entry,
        }
    }

    /// Ends the connections that `list` revokes, if it is a new list.
    pub fn revoke(&self, list: &Arc<Revoked>) {
        let open = {
            let Listed { open, last } = &mut *self.0.lock();
            if last.replace(list.clone()).is_some_and(|last| last == *list) {
                return;
            }
            open.clone()
        };
        let open = open.iter().filter_map(Weak::upgrade);
        open.for_each(|entry| apply(list, &entry));
    }
}

fn apply(list: &Arc<Revoked>, (verified, end): &Entry) {
    if !end.is_cancelled() && verified.is_revoked_by(list) {
        tracing::warn!("closing a connection, because its certificate is revoked");
        end.cancel();
    }
}

impl Revocable {
    /// Fails once the certificate is revoked, and wakes the task then.
    pub fn check(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        if self.revoked.as_mut().poll(cx).is_pending() {
            return Ok(());
        }
        let why = "the certificate is revoked";
        Err(io::Error::new(io::ErrorKind::ConnectionAborted, why))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{bundle::Bundle, source::FlagFile, testing::Authority, verifiers::Allowed};
    use std::task::Waker;

    /// A handshake can get a new list before [`Connections::revoke`] does.
    #[test]
    fn only_a_later_list_ends_a_connection() {
        let authority = Authority::new("ca");
        let source = [FlagFile {
            flag: "--file".to_owned(),
            path: "file".into(),
        }];
        let list = |serials| {
            let file = authority.revoke(serials).into_bytes();
            Arc::new(Revoked::parse(&source, &[file]).unwrap())
        };
        let key = rcgen::KeyPair::generate().unwrap();
        let certificate = authority.sign(&key, |it| it.serial_number = Some(7.into()));
        let connections = Connections::default();
        connections.revoke(&list(&[7]));
        let mut connection = connections.add(Verified {
            chain: vec![certificate.der().clone()],
            purpose: Purpose::Client,
            trust: Trust {
                bundle: Arc::new(Bundle::parse(&source, &[authority.pem().into()]).unwrap()),
                allowed: Allowed::All,
                revoked: Some(list(&[])),
                lacks_list: false,
                provider: Arc::new(rustls::crypto::aws_lc_rs::default_provider()),
            },
            time: UnixTime::now(),
        });
        let mut is_open = || {
            connection
                .check(&mut Context::from_waker(Waker::noop()))
                .is_ok()
        };
        assert!(is_open());
        connections.revoke(&list(&[8]));
        assert!(is_open());
        connections.revoke(&list(&[7]));
        assert!(!is_open());
    }
}
