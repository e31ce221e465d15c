//! Reaches a member whose peer port can't be dialled, as long as that member can dial this one
//! (ADR 0045).
//!
//! This member sends a random token on the other's connections. The other member dials this one's
//! peer port, and sends [`PREFACE`] and the token. Then the two swap roles: this member uses the socket
//! as if it had dialled, and the other as if it had accepted. TLS and HTTP/2 begin only after that, so
//! certificates and IDs are checked as on any connection.

use futures_util::{StreamExt as _, stream::BoxStream};
use parking_lot::Mutex;
use socket2::Socket;
use std::{
    collections::{BTreeMap, VecDeque},
    io,
    sync::OnceLock,
    time::Duration,
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    sync::{broadcast, oneshot},
    time::timeout,
};
use tokio_stream::wrappers::BroadcastStream;

/// The first bytes of a callback. Neither TLS nor HTTP begins with a zero.
const PREFACE: [u8; 8] = *b"\0callbak";
/// How long a callback may take to connect, and an accepted connection to show that it is one.
const OPEN_TIMEOUT: Duration = Duration::from_secs(5);
/// The number of tokens that are queued for a member, and that are remembered as answered.
const TOKENS_MAX: usize = 64;

/// Serves a socket as if a peer listener had accepted it.
type Adopt = Box<dyn Fn(Socket) + Send + Sync>;

/// The callbacks that this member asks for, and those that it makes.
#[derive(Default)]
pub struct Callbacks {
    /// By member: sends tokens on all of its connections to this member.
    callers: Mutex<BTreeMap<u64, broadcast::Sender<u64>>>,
    /// By token.
    awaited: Mutex<BTreeMap<u64, oneshot::Sender<std::net::TcpStream>>>,
    answered: Mutex<VecDeque<u64>>,
    adopt: OnceLock<Adopt>,
}

impl Callbacks {
    /// The tokens to send on one of a member's connections.
    pub fn requests_to(&self, member: u64) -> BoxStream<'static, u64> {
        let mut callers = self.callers.lock();
        callers.retain(|_, it| it.receiver_count() > 0);
        let tokens = callers
            .entry(member)
            .or_insert_with(|| broadcast::Sender::new(TOKENS_MAX));
        let tokens = BroadcastStream::new(tokens.subscribe());
        tokens.filter_map(|it| std::future::ready(it.ok())).boxed()
    }

    /// Asks a member for a callback, and waits for it while the member has a connection to this one.
    pub(super) async fn ask(&self, member: u64) -> io::Result<TcpStream> {
        let gone = || io::Error::other("the member has no connection to this one");
        let tokens = self.callers.lock().get(&member).cloned().ok_or_else(gone)?;
        let (token, (sender, socket)) = (rand::random(), oneshot::channel());
        self.awaited.lock().retain(|_, it| !it.is_closed());
        self.awaited.lock().insert(token, sender);
        tokens.send(token).map_err(|_| gone())?;
        tokio::select! {
            biased;
            Ok(socket) = socket => TcpStream::from_std(socket),
            () = tokens.closed() => Err(gone()),
        }
    }

    /// Takes an accepted TCP socket if it is a callback, and otherwise returns it unread.
    pub async fn intercept(&self, socket: Socket) -> io::Result<Option<Socket>> {
        socket.set_nonblocking(true)?;
        let (mut socket, mut first) = (TcpStream::from_std(socket.into())?, [0]);
        let peeked = timeout(OPEN_TIMEOUT, socket.peek(&mut first)).await;
        if !matches!(peeked, Ok(Ok(1))) || first[0] != PREFACE[0] {
            return Ok(Some(socket.into_std()?.into()));
        }
        let (mut preface, mut token) = ([0; PREFACE.len()], [0; 8]);
        timeout(OPEN_TIMEOUT, socket.read_exact(&mut preface)).await??;
        timeout(OPEN_TIMEOUT, socket.read_exact(&mut token)).await??;
        if preface == PREFACE
            && let Some(asker) = self.awaited.lock().remove(&u64::from_be_bytes(token))
        {
            socket.set_nodelay(true)?;
            let _ = asker.send(socket.into_std()?);
        }
        Ok(None)
    }

    /// From now on, this member makes callbacks, and `adopt` serves their sockets.
    pub fn serve_with(&self, adopt: impl Fn(Socket) + Send + Sync + 'static) {
        self.adopt.get_or_init(|| Box::new(adopt));
    }

    /// Makes a callback with the socket that `connecting` opens, unless the token was answered.
    pub(super) async fn answer(
        &self,
        token: u64,
        connecting: impl Future<Output = io::Result<TcpStream>>,
    ) -> io::Result<()> {
        let Some(adopt) = self.adopt.get().filter(|_| self.is_new(token)) else {
            return Ok(());
        };
        let mut socket = timeout(OPEN_TIMEOUT, connecting).await??;
        socket
            .write_all(&[PREFACE, token.to_be_bytes()].concat())
            .await?;
        adopt(socket.into_std()?.into());
        Ok(())
    }

    /// A token arrives on each connection to the asking member.
    fn is_new(&self, token: u64) -> bool {
        let mut answered = self.answered.lock();
        let is_new = !answered.contains(&token);
        if is_new {
            answered.truncate(TOKENS_MAX - 1);
            answered.push_front(token);
        }
        is_new
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write as _;
    use tokio::net::TcpListener;

    async fn accept(callbacks: &Callbacks, listener: &TcpListener) -> io::Result<Option<Socket>> {
        let socket = listener.accept().await?.0.into_std()?;
        callbacks.intercept(socket.into()).await
    }

    #[tokio::test]
    async fn only_the_holder_of_the_token_is_taken_as_the_callback() {
        let (asker, closed) = (Callbacks::default(), Callbacks::default());
        closed.serve_with(|mut socket| socket.write_all(b"!").unwrap());
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let connect = || TcpStream::connect(listener.local_addr().unwrap());
        asker.ask(2).await.unwrap_err();

        let mut tokens = asker.requests_to(2);
        let calling = async {
            let token = tokens.next().await.unwrap();
            let guess = [PREFACE, (token ^ 1).to_be_bytes()].concat();
            let other = [[0; 8], token.to_be_bytes()].concat();
            for bytes in [&guess[..], &other, &PREFACE, b"\0", b"PRI", b""] {
                connect().await.unwrap().write_all(bytes).await.unwrap();
                let is_returned = accept(&asker, &listener).await.is_ok_and(|it| it.is_some());
                assert_eq!(is_returned, bytes.first() != Some(&0), "{bytes:?}");
            }
            closed.answer(token, connect()).await.unwrap();
            closed
                .answer(token, async { unreachable!() })
                .await
                .unwrap();
            assert!(accept(&asker, &listener).await.unwrap().is_none());
        };
        let (socket, ()) = tokio::join!(asker.ask(2), calling);
        assert_eq!(socket.unwrap().read_u8().await.unwrap(), b'!');

        let (unanswered, ()) = tokio::join!(biased; asker.ask(2), async { drop(tokens) });
        unanswered.unwrap_err();
    }
}
