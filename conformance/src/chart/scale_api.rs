//! A mock of the Kubernetes API for a role that may read only the StatefulSet's `scale`
//! subresource. `make platforms` checks the chart's role against the real API server.

use super::kubelet::Kubelet;
use crate::tls::{authority::Subject, credentials::certified, pki::Pki};
use rustls::{ServerConfig, ServerConnection, StreamOwned, sign::SingleCertAndKey};
use std::collections::BTreeMap;
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

/// The replicas of each StatefulSet. A request for any other scale gets no response.
pub type Scales = Arc<Mutex<BTreeMap<String, usize>>>;

/// Starts the mock API server on `host`. It reports the current `scales`,
/// and runs until the process ends. Returns a kubelet whose pods use this server.
pub fn serve(host: &str, scales: &Scales) -> Kubelet {
    let pki = Pki::new();
    let issued = pki.issue("api", &Subject::member("api", &[host.to_owned()]));
    let key = SingleCertAndKey::from(certified(&issued.certificate, &issued.key));
    let config = Arc::new(
        ServerConfig::builder_with_provider(
            Arc::new(rustls::crypto::aws_lc_rs::default_provider()),
        )
        .with_safe_default_protocol_versions()
        .expect("the provider has them")
        .with_no_client_auth()
        .with_cert_resolver(Arc::new(key)),
    );
    let listener = TcpListener::bind((host, 0)).expect("there is a free port");
    let address = listener.local_addr().expect("it is bound").to_string();
    let scales = scales.clone();
    std::thread::spawn(move || {
        for socket in listener.incoming().flatten() {
            let (config, scales) = (
                config.clone(),
                scales.lock().expect("no holder panics").clone(),
            );
            std::thread::spawn(move || answer(socket, config, &scales));
        }
    });
    Kubelet::new(&address, pki.authority().certificate(), "token")
}

fn answer(
    socket: TcpStream,
    config: Arc<ServerConfig>,
    scales: &BTreeMap<String, usize>,
) -> io::Result<()> {
    let connection = ServerConnection::new(config).map_err(io::Error::other)?;
    let mut stream = StreamOwned::new(connection, socket);
    let lines = BufReader::new(&mut stream).lines().map_while(Result::ok);
    let head: String = lines.take_while(|line| !line.is_empty()).collect();
    let is_asked =
        |name: &str| head.contains(&format!("/namespaces/default/statefulsets/{name}/scale "));
    if let Some((_, replicas)) = scales.iter().find(|(name, _)| is_asked(name)) {
        let scale = serde_json::json!({"kind": "Scale", "spec": {"replicas": replicas}});
        stream.write_all(format!("HTTP/1.0 200 OK\r\n\r\n{scale}").as_bytes())?;
    } else if !head.contains("/scale ") {
        stream.write_all(b"HTTP/1.0 403 Forbidden\r\n\r\n")?;
    }
    stream.conn.send_close_notify();
    stream.flush()
}
