//! An HTTP server on loopback that records requests and answers them with a function.

use rustls::{ServerConfig, ServerConnection, StreamOwned, sign::SingleCertAndKey};
use std::io::{self, BufRead as _, BufReader, Read, Write};
use std::net::TcpListener;
use std::sync::{Arc, Mutex};
use sternpost_conformance::tls::{authority::Issued, credentials::certified};

/// Maps the request line and headers to the status and body of the response.
type Respond = fn(&str) -> (u16, &'static str);

/// The server. It runs until the process ends.
#[derive(Clone)]
pub struct Mock {
    pub address: String,
    respond: Respond,
    requests: Arc<Mutex<Vec<String>>>,
}

impl Mock {
    pub fn start(certificate: Option<Issued>, respond: Respond) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
        let address = listener.local_addr().expect("it is bound").to_string();
        let mock = Self {
            address,
            respond,
            requests: Arc::default(),
        };
        let server = mock.clone();
        std::thread::spawn(move || {
            for stream in listener.incoming().map_while(Result::ok) {
                // A client that refuses the certificate closes the connection.
                let _ = match &certificate {
                    Some(issued) => server.serve(StreamOwned::new(tls(issued), stream)),
                    None => server.serve(stream),
                };
            }
        });
        mock
    }

    /// The request line and headers of the latest request that contains `text`.
    pub fn last(&self, text: &str) -> Option<String> {
        let requests = self.requests.lock().expect("the server does not panic");
        requests.iter().rfind(|it| it.contains(text)).cloned()
    }

    fn serve(&self, stream: impl Read + Write) -> io::Result<()> {
        let mut stream = BufReader::new(stream);
        let mut head = String::new();
        while stream.read_line(&mut head)? > "\r\n".len() {}
        let length = head
            .lines()
            .find_map(|it| it.strip_prefix("content-length: ")?.parse().ok());
        io::copy(
            &mut stream.by_ref().take(length.unwrap_or(0)),
            &mut io::sink(),
        )?;
        let (status, body) = (self.respond)(&head);
        self.requests
            .lock()
            .expect("readers do not panic")
            .push(head);
        let headers = format!(
            "connection: close\r\netag: \"e\"\r\ncontent-length: {}",
            body.len()
        );
        write!(
            stream.get_mut(),
            "HTTP/1.1 {status} Mock\r\n{headers}\r\n\r\n{body}"
        )?;
        stream.get_mut().flush()
    }
}

fn tls(issued: &Issued) -> ServerConnection {
    let key = SingleCertAndKey::from(certified(&issued.certificate, &issued.key));
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .expect("the provider supports them")
        .with_no_client_auth()
        .with_cert_resolver(Arc::new(key));
    ServerConnection::new(Arc::new(config)).expect("the settings are valid")
}
