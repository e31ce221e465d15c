//! The connections to one other member, and what this member knows about it.

pub(crate) mod acks;
pub(crate) mod http;
pub(crate) mod outbox;
pub(crate) mod probe;

use self::{
    acks::Acks,
    http::Http,
    outbox::Outbox,
    probe::{Kind, Status},
};
use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};
use sternpost_proto::etcdlog::{Message, MessageType};
use sternpost_raft::peer::{Caller, Dial, PeerError};
use tokio::sync::{Notify, broadcast, watch};
use tokio_util::sync::CancellationToken;

/// The number of responses to votes and reads that may wait for their callers.
const RESPONSES_MAX: usize = 64;
/// The maximum number of links. Real clusters are smaller, but a caller may claim any ID.
const LINKS_MAX: usize = 64;

/// The link to one member.
pub(crate) struct Link {
    /// Names this member in `from`, and the other one in `to`.
    pub(crate) caller: Caller,
    pub(crate) http: Http,
    pub(crate) status: watch::Sender<Status>,
    /// Notified when the member should be probed before the next regular time.
    pub(crate) recheck: Notify,
    /// Notified when the member has received a snapshot.
    pub(crate) exported: Notify,
    pub(crate) outbox: Outbox,
    pub(crate) acks: watch::Sender<Acks>,
    /// The newest term in which the member has sent entries or a heartbeat as etcd.
    pub(crate) led_in: AtomicU64,
    /// The member's responses to requests for votes and read indexes.
    pub(crate) responses: broadcast::Sender<Message>,
    /// Cancelled when the member is removed, or mixed mode ends.
    pub(crate) closed: CancellationToken,
}

impl Link {
    pub(crate) fn id(&self) -> u64 {
        self.caller.to
    }

    /// The caller of the other member's messages.
    pub(crate) fn remote(&self) -> Caller {
        Caller::new(self.caller.cluster_id, self.caller.to, self.caller.from)
    }

    pub(crate) fn runs_etcd(&self) -> bool {
        self.status.borrow().kind == Kind::Etcd
    }

    /// Queues a message for an etcd member. After an error, the member has not received it.
    pub(crate) fn send(&self, mut message: Message) -> Result<(), PeerError> {
        let status = self.status.borrow();
        if status.kind != Kind::Etcd {
            return Err(PeerError::Unreachable("it no longer runs etcd".into()));
        }
        // An etcd follower passes a proposal on to its leader, and panics if it has a term.
        if message.r#type() == MessageType::MsgProp && message.term != self.led_in.load(Relaxed) {
            return Err(PeerError::Unreachable("it doesn't lead this term".into()));
        }
        (message.from, message.to) = (self.caller.from, self.caller.to);
        self.outbox.send(&message, status.is_active)
    }
}

/// The links to all other members.
pub(crate) struct Links {
    pub(crate) dial: Arc<dyn Dial>,
    /// This member's peer URLs, separated by commas.
    pub(crate) own_urls: String,
    pub(crate) all: Mutex<BTreeMap<u64, Arc<Link>>>,
    /// Notified when a link was added.
    pub(crate) added: Notify,
    /// Notified after each probe.
    pub(crate) probed: Notify,
}

impl Links {
    /// The link to the member `caller.to`. A new one connects to `urls`. Returns `None` if there are
    /// too many links.
    pub(crate) fn ensure(&self, caller: Caller, urls: &[String]) -> Option<Arc<Link>> {
        let mut all = self.all.lock();
        if !all.contains_key(&caller.to) && all.len() < LINKS_MAX {
            let link = Link {
                caller,
                http: Http::new(self.dial.clone(), urls, Some((caller, &self.own_urls))),
                status: watch::Sender::default(),
                recheck: Notify::new(),
                exported: Notify::new(),
                outbox: Outbox::default(),
                acks: watch::Sender::default(),
                led_in: AtomicU64::new(0),
                responses: broadcast::Sender::new(RESPONSES_MAX),
                closed: CancellationToken::new(),
            };
            all.insert(caller.to, Arc::new(link));
            self.added.notify_one();
        }
        all.get(&caller.to).cloned()
    }

    pub(crate) fn get(&self, id: u64) -> Option<Arc<Link>> {
        self.all.lock().get(&id).cloned()
    }

    /// Closes the links to the members for which `is_gone` is true.
    pub(crate) fn close(&self, is_gone: impl Fn(u64) -> bool) {
        for (_, link) in self.all.lock().extract_if(.., |id, _| is_gone(*id)) {
            link.closed.cancel();
            link.outbox.detach();
            link.status.send_replace(Status::gone());
        }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::{outbox::Lane, *};
    use futures_util::future::BoxFuture;
    use sternpost_raft::peer::Connection;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, duplex};

    /// Answers each request with a member list in which the member 4 has moved.
    struct ListsMembers;

    impl Dial for ListsMembers {
        fn dial<'a>(&'a self, _: &'a str) -> BoxFuture<'a, std::io::Result<Box<dyn Connection>>> {
            let (near, mut far) = duplex(4096);
            tokio::spawn(async move {
                far.read_u8().await?;
                let list = r#"[{"id":4,"peerURLs":["http://new:1"]}]"#;
                far.write_all(format!("HTTP/1.0 200 OK\r\n\r\n{list}").as_bytes())
                    .await
            });
            Box::pin(async { Ok(Box::new(near) as _) })
        }
    }

    /// The links of the member 2, and that to the active etcd member 3.
    pub(crate) fn links() -> (Links, Arc<Link>) {
        let links = Links {
            dial: Arc::new(ListsMembers),
            own_urls: String::new(),
            all: Mutex::default(),
            added: Notify::new(),
            probed: Notify::new(),
        };
        let link = links
            .ensure(Caller::new(1, 2, 3), &["http://three:1".into()])
            .unwrap();
        link.status.send_modify(|it| it.record(Some(Kind::Etcd)));
        (links, link)
    }

    #[tokio::test]
    async fn a_silent_member_is_also_dialed_where_the_others_list_it() {
        let (links, _) = links();
        let silent = links
            .ensure(Caller::new(1, 2, 4), &["http://old:1".into()])
            .unwrap();
        links.locate(&silent).await;
        assert_eq!(silent.http.urls.lock().reported, ["http://new:1"]);
    }

    #[test]
    fn a_proposal_goes_only_to_the_leader_of_its_term() {
        let (_links, link) = links();
        link.led_in.store(4, Relaxed);
        let _open = link.outbox.attach(Lane::Messages);
        let is_sent = |term| {
            let proposal = Message {
                r#type: MessageType::MsgProp.into(),
                term,
                ..Message::default()
            };
            link.send(proposal).is_ok()
        };
        assert_eq!([4, 5].map(is_sent), [true, false]);
    }
}
