//! Tests the client `etcd-client` against a server. Reads the server's address and credentials from
//! the same environment variables as etcdctl.

use etcd_client::{
    Certificate, Client, Compare, CompareOp, ConnectOptions, DeleteOptions, Error, EventType,
    GetOptions, Identity, PutOptions, ResignOptions, SortOrder, SortTarget, TlsOptions, Txn, TxnOp,
    WatchOptions,
};
use std::{env, fs};

type Result<T> = std::result::Result<T, Error>;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let mut client = connect().await?;
    keys(&mut client).await?;
    println!("ok etcd-client for Rust: keys, ranges, old values");
    transactions(&mut client).await?;
    println!("ok etcd-client for Rust: transactions");
    watches(&mut client).await?;
    println!("ok etcd-client for Rust: watches from now and from the past, progress");
    leases(&mut client).await?;
    println!("ok etcd-client for Rust: leases with keep-alive");
    locks_and_elections(&mut client).await?;
    println!("ok etcd-client for Rust: the server's locks and elections");
    maintenance(&mut client).await?;
    println!("ok etcd-client for Rust: status, hashes, members, defragment, snapshot");
    Ok(())
}

async fn connect() -> Result<Client> {
    let endpoints = env::var("ETCDCTL_ENDPOINTS").expect("ETCDCTL_ENDPOINTS names the server");
    let file = |name: &str| env::var(name).map(|path| fs::read(path).expect("it can be read"));
    let mut options = ConnectOptions::new();
    if let Ok(authority) = file("ETCDCTL_CACERT") {
        let mut tls = TlsOptions::new().ca_certificate(Certificate::from_pem(authority));
        if let (Ok(certificate), Ok(key)) = (file("ETCDCTL_CERT"), file("ETCDCTL_KEY")) {
            tls = tls.identity(Identity::from_pem(certificate, key));
        }
        options = options.with_tls(tls);
    }
    if let Ok(user) = env::var("ETCDCTL_USER") {
        let (name, password) = user.split_once(':').expect("a name and a password");
        options = options.with_user(name, password);
    }
    Client::connect([endpoints], Some(options)).await
}

async fn keys(client: &mut Client) -> Result<()> {
    let all = DeleteOptions::new().with_prefix();
    client.delete("rust/", Some(all)).await?;
    for name in ["a", "b", "c"] {
        client.put(format!("rust/{name}"), name, None).await?;
    }
    let last = GetOptions::new().with_prefix().with_limit(2);
    let last = last.with_sort(SortTarget::Key, SortOrder::Descend);
    let found = client.get("rust/", Some(last)).await?;
    assert!(found.count() == 3 && found.more() && found.kvs().len() == 2);
    assert_eq!(found.kvs()[0].value(), b"c");
    let with_old = DeleteOptions::new().with_prev_key();
    let deleted = client.delete("rust/a", Some(with_old)).await?;
    assert_eq!(deleted.prev_kvs()[0].value(), b"a");
    Ok(())
}

async fn transactions(client: &mut Client) -> Result<()> {
    for expected in [true, false] {
        let is_new = Compare::create_revision("rust/t", CompareOp::Equal, 0);
        let turn = Txn::new()
            .when([is_new])
            .and_then([TxnOp::put("rust/t", "1", None)])
            .or_else([TxnOp::get("rust/t", None)]);
        assert_eq!(client.txn(turn).await?.succeeded(), expected);
    }
    Ok(())
}

async fn watches(client: &mut Client) -> Result<()> {
    let put = client.put("rust/w", "1", None).await?;
    let first = put.header().expect("each answer has one").revision();
    let past = WatchOptions::new()
        .with_start_revision(first)
        .with_prev_key();
    let mut watch = client.watch("rust/w", Some(past)).await?;
    client.delete("rust/w", None).await?;
    let mut seen = Vec::new();
    while seen.len() < 2 {
        let answer = watch.message().await?.expect("the stream goes on");
        seen.extend(answer.events().iter().map(|event| event.event_type()));
    }
    assert_eq!(seen, [EventType::Put, EventType::Delete]);
    watch.request_progress().await?;
    let progress = watch.message().await?.expect("the stream goes on");
    assert!(progress.events().is_empty() && !progress.canceled());
    watch.cancel(progress.watch_id().max(0)).await
}

async fn leases(client: &mut Client) -> Result<()> {
    let id = client.lease_grant(60, None).await?.id();
    let bound = PutOptions::new().with_lease(id);
    client.put("rust/l", "1", Some(bound)).await?;
    let (mut keeper, mut renewed) = client.lease_keep_alive(id).await?;
    keeper.keep_alive().await?;
    let renewed = renewed.message().await?.expect("the stream goes on");
    assert_eq!(renewed.ttl(), 60);
    client.lease_revoke(id).await?;
    assert_eq!(client.get("rust/l", None).await?.count(), 0);
    let twice = client.lease_revoke(id).await;
    let Err(Error::GRpcStatus(status)) = twice else {
        panic!("a lease ends once: {twice:?}");
    };
    assert_eq!(status.message(), "etcdserver: requested lease not found");
    Ok(())
}

async fn locks_and_elections(client: &mut Client) -> Result<()> {
    let held = client.lock("rust/lock", None).await?;
    client.unlock(held.key()).await?;
    let lease = client.lease_grant(60, None).await?.id();
    let elected = client.campaign("rust/election", "me", lease).await?;
    let mut observed = client.observe("rust/election").await?;
    let seen = observed.message().await?.expect("the stream goes on");
    assert_eq!(seen.kv().expect("there is a leader").value(), b"me");
    let leader = elected.leader().expect("the response has it").clone();
    let resign = ResignOptions::new().with_leader(leader);
    client.resign(Some(resign)).await?;
    assert!(client.leader("rust/election").await.is_err());
    Ok(())
}

async fn maintenance(client: &mut Client) -> Result<()> {
    assert!(client.status().await?.version().starts_with("3."));
    assert_eq!(client.member_list().await?.members().len(), 1);
    client.hash().await?;
    client.hash_kv(0).await?;
    client.defragment().await?;
    let mut snapshot = client.snapshot().await?;
    let mut length = 0;
    while let Some(piece) = snapshot.message().await? {
        length += piece.blob().len();
    }
    assert!(length > 0);
    Ok(())
}
