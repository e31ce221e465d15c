//! Tries new connections to the other members. Open ones outlive a change of certificates, so a
//! mistake would otherwise show only at the next restart.

use super::probe::Prober;
use futures_util::future::join_all;
use std::{io, time::Duration};
use sternpost_raft::peer::Dial;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    time::timeout,
};

const REQUEST: &[u8] = b"GET /version HTTP/1.1\r\nHost: member\r\nConnection: close\r\n\r\n";

impl Prober {
    /// The names of the members with which a TLS handshake fails within `limit`, each with the reason.
    pub async fn tls_refusals(&self, limit: Duration) -> Vec<(String, String)> {
        let (own, dial) = (self.member.identity.member_id, self.leader_link.dial());
        let members = self.member.node.members();
        let others = members.iter().filter(|it| it.id != own);
        let tried = others.map(async |member| {
            let url = member
                .peer_urls
                .iter()
                .find(|it| it.starts_with("https:"))?;
            let error = timeout(limit, greet(dial, url)).await.ok()?.err()?;
            sternpost_tls::is_refusal(&error).then(|| (member.name.clone(), error.to_string()))
        });
        join_all(tried).await.into_iter().flatten().collect()
    }
}

/// With TLS 1.3, a caller learns only from its first read that its certificate was refused.
async fn greet(dial: &dyn Dial, url: &str) -> io::Result<u8> {
    let mut connection = dial.dial(url).await?;
    connection.write_all(REQUEST).await?;
    connection.flush().await?;
    connection.read_u8().await
}
