//! A server that stores nothing and answers each method with constant bytes. Its only costs are
//! sockets, HTTP/2 and, for writes, the disk. Its cost for a workload is therefore a lower bound
//! (the floor) for any real server.
//!
//! The benchmark starts it as a separate process: `bench null-server [FILE]`. With a file, it
//! answers a write only after an fdatasync of that file. All pending writes share one fdatasync.

mod probe;
mod watch;

use bytes::{Bytes, BytesMut};
use h2::{
    RecvStream, SendStream,
    server::{Builder, SendResponse},
};
use http::{HeaderMap, HeaderValue, Request, Response};
use probe::OneProbe;
use prost::Message;
use std::fs::File;
use std::io::{self, BufRead as _, BufReader};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::pin::pin;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, Sender};
use std::thread;
use sternpost_executor::Executor;
use sternpost_proto::etcdserverpb as pb;
use tokio::sync::{broadcast, mpsc as tasks, oneshot};

/// The subcommand that makes the `bench` executable run as the null server.
pub const COMMAND: &str = "null-server";
/// The size of a log record for a put of 256 bytes.
const RECORD_BYTES: usize = 320;
/// The file is overwritten from the start after this many bytes, so that its size never changes.
const FILE_BYTES: u64 = 8 << 20;
const PAGE: [u8; 4096] = [0; _];
/// The same flow control windows as Sternpost's.
const STREAM_WINDOW_BYTES: u32 = 512 << 10;
const CONNECTION_WINDOW_BYTES: u32 = 64 << 20;
const HEADER: pb::ResponseHeader = pb::ResponseHeader {
    cluster_id: 14_841_639_068_965_178_418,
    member_id: 10_276_657_743_932_975_437,
    revision: 100_000,
    raft_term: 2,
};

/// A running null server. Dropping it kills the process.
pub struct NullServer {
    process: Child,
    /// `host:port`.
    pub endpoint: String,
}

impl NullServer {
    /// Starts the process. If `file` is given, the server syncs that file before it answers a
    /// write.
    ///
    /// # Panics
    /// When it does not start.
    #[must_use]
    pub fn start(file: Option<&Path>) -> Self {
        let program = std::env::current_exe().expect("the program has a path");
        let mut command = Command::new(program);
        command.arg(COMMAND).args(file).stdout(Stdio::piped());
        let mut process = command.spawn().expect("the program can be executed");
        let output = process.stdout.take().expect("it is piped");
        let mut endpoint = String::new();
        let read = BufReader::new(output).read_line(&mut endpoint);
        read.expect("the server prints its address");
        Self {
            process,
            endpoint: endpoint.trim().to_owned(),
        }
    }

    /// The process ID.
    #[must_use]
    pub fn pid(&self) -> u32 {
        self.process.id()
    }
}

impl Drop for NullServer {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Serves until the process is killed.
///
/// # Errors
/// When the file or a socket can't be opened.
pub fn serve(file: Option<&Path>) -> io::Result<()> {
    let shared = Arc::new(Shared {
        disk: file.map(Disk::start).transpose()?,
        puts: broadcast::Sender::new(watch::BACKLOG),
    });
    let listener = TcpListener::bind("127.0.0.1:0")?;
    println!("{}", listener.local_addr()?);
    let count = thread::available_parallelism().map_or(2, usize::from);
    let workers: Vec<_> = (0..count).map(|_| worker(shared.clone())).collect();
    for (number, socket) in listener.incoming().enumerate() {
        let _ = workers[number % count].send(socket?);
    }
    Ok(())
}

/// State that all connections share.
struct Shared {
    disk: Option<Disk>,
    /// Tells the watch streams about each put.
    puts: broadcast::Sender<()>,
}

/// Starts a thread that serves the connections it receives.
fn worker(shared: Arc<Shared>) -> tasks::UnboundedSender<TcpStream> {
    let (sender, mut sockets) = tasks::unbounded_channel::<TcpStream>();
    thread::spawn(move || {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = runtime.enable_all().build().expect("a runtime starts");
        runtime.block_on(async {
            while let Some(socket) = sockets.recv().await {
                let shared = shared.clone();
                tokio::spawn(async move {
                    // Clients close their connections at any time.
                    let _ = connection(socket, shared).await;
                });
            }
        });
    });
    sender
}

async fn connection(socket: TcpStream, shared: Arc<Shared>) -> Result<(), h2::Error> {
    let ready = socket.set_nodelay(true);
    let ready = ready.and_then(|()| socket.set_nonblocking(true));
    let socket = ready.and_then(|()| tokio::net::TcpStream::from_std(socket));
    let mut builder = Builder::new();
    builder.initial_window_size(STREAM_WINDOW_BYTES);
    builder.initial_connection_window_size(CONNECTION_WINDOW_BYTES);
    let socket = OneProbe::new(socket.expect("a new socket is valid"));
    let mut connection = builder.handshake::<_, Bytes>(socket).await?;
    let executor = Executor::default();
    let streams = executor.spawner();
    let accepting = pin!(async {
        while let Some(accepted) = connection.accept().await {
            let (request, response) = accepted?;
            let shared = shared.clone();
            streams.spawn(async move {
                let _ = answer(request, response, shared).await;
            });
        }
        Ok(())
    });
    executor.run(accepting).await
}

/// Sends one response per message on a keep-alive stream, and a single response for other methods.
async fn answer(
    request: Request<RecvStream>,
    mut response: SendResponse<Bytes>,
    shared: Arc<Shared>,
) -> Result<(), h2::Error> {
    let path = request.uri().path();
    let method = path.rsplit('/').next().unwrap_or_default().to_owned();
    if method == "Watch" {
        let stream = response.send_response(head(), false)?;
        let puts = shared.puts.subscribe();
        return Box::pin(watch::serve(request.into_body(), stream, puts)).await;
    }
    let message = message(&method);
    let is_stream = method == "LeaseKeepAlive";
    let mut stream: Option<SendStream<Bytes>> = None;
    let mut body = request.into_body();
    while let Some(data) = body.data().await {
        let _ = body.flow_control().release_capacity(data?.len());
        if is_stream {
            let stream = match &mut stream {
                Some(stream) => stream,
                None => stream.insert(response.send_response(head(), false)?),
            };
            stream.send_data(message.clone(), false)?;
        }
    }
    if let Some(disk) = &shared.disk
        && matches!(method.as_str(), "Put" | "Txn")
    {
        disk.sync().await;
        // Fails if there are no watches.
        let _ = shared.puts.send(());
    }
    let mut stream = match stream {
        Some(stream) => stream,
        None => {
            let mut stream = response.send_response(head(), false)?;
            stream.send_data(message, false)?;
            stream
        }
    };
    let mut trailers = HeaderMap::with_capacity(1);
    trailers.insert("grpc-status", HeaderValue::from_static("0"));
    stream.send_trailers(trailers)
}

fn head() -> Response<()> {
    let mut head = Response::new(());
    let grpc = HeaderValue::from_static("application/grpc");
    head.headers_mut().insert(http::header::CONTENT_TYPE, grpc);
    head
}

/// The constant response of a method, with its gRPC frame.
fn message(method: &str) -> Bytes {
    let header = Some(HEADER);
    match method {
        "LeaseGrant" => framed(&pb::LeaseGrantResponse {
            header,
            id: 1,
            ttl: 60,
            ..Default::default()
        }),
        "LeaseKeepAlive" => framed(&pb::LeaseKeepAliveResponse {
            header,
            id: 1,
            ttl: 60,
        }),
        // In the responses of all other methods, the header is field 1, so an encoded `PutResponse`
        // is also a valid response to those methods.
        _ => framed(&pb::PutResponse {
            header,
            ..Default::default()
        }),
    }
}

fn framed(message: &impl Message) -> Bytes {
    let mut frame = BytesMut::zeroed(5);
    message.encode(&mut frame).expect("the buffer grows");
    let length = u32::try_from(frame.len() - 5).expect("it is short");
    frame[1..5].copy_from_slice(&length.to_be_bytes());
    frame.freeze()
}

/// A thread that writes all pending records to a file and syncs them together (group commit).
struct Disk(Sender<oneshot::Sender<()>>);

impl Disk {
    fn start(path: &Path) -> io::Result<Self> {
        let file = File::create(path)?;
        // After one long write, Linux would cache the file in large units, which makes a sync slower.
        for offset in (0..FILE_BYTES).step_by(PAGE.len()) {
            file.write_all_at(&PAGE, offset)?;
        }
        file.sync_all()?;
        let (sender, writes) = mpsc::channel();
        thread::spawn(move || sync_all(&file, &writes));
        Ok(Self(sender))
    }

    async fn sync(&self) {
        let (done, synced) = oneshot::channel();
        let _ = self.0.send(done);
        let _ = synced.await;
    }
}

fn sync_all(file: &File, writes: &Receiver<oneshot::Sender<()>>) {
    let mut offset = 0;
    while let Ok(first) = writes.recv() {
        let waiting: Vec<_> = std::iter::once(first).chain(writes.try_iter()).collect();
        let records = vec![1; RECORD_BYTES * waiting.len()];
        if offset + records.len() as u64 > FILE_BYTES {
            offset = 0;
        }
        let written = file.write_all_at(&records, offset);
        written
            .and_then(|()| file.sync_data())
            .expect("the disk has space");
        offset += records.len() as u64;
        for done in waiting {
            let _ = done.send(());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_frame_has_the_length_of_its_message() {
        let frame = message("Put");
        let length = u32::from_be_bytes(frame[1..5].try_into().expect("four bytes"));
        assert_eq!(usize::try_from(length).expect("it fits"), frame.len() - 5);
        let put = pb::PutResponse::decode(&frame[5..]).expect("a valid message");
        assert_eq!(put.header.expect("it has one").revision, 100_000);
    }
}
