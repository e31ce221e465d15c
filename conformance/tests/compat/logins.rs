//! A token is valid on every member as soon as the login is answered.

use sternpost_conformance::auth;
use sternpost_conformance::cluster::{Cluster, Plan};
use sternpost_conformance::target::Kind;
use sternpost_proto::etcdserverpb as pb;

/// The number of logins through each member. A login tests something only if the token reaches a
/// follower before that follower has applied the login's log entry. That is usual but not certain,
/// so the test needs several logins.
const LOGINS: usize = 20;

async fn log_in(cluster: &Cluster, nth: usize) -> String {
    let request = pb::AuthenticateRequest {
        name: "root".to_owned(),
        password: "root".to_owned(),
    };
    let answer = cluster.client(nth).auth.authenticate(request).await;
    answer.expect("the password is right").into_inner().token
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_token_is_good_on_every_member_at_once() {
    let cluster = Plan::new(Kind::Sternpost, 3).without_fsync().start();
    let leader = cluster.wait_leader().await;
    let set_up = auth::set_up(&cluster.client(leader)).await;
    set_up.expect("auth is still disabled");
    let clients: Vec<_> = (0..3).map(|nth| cluster.client(nth)).collect();
    for login in 0..LOGINS * 3 {
        let token = log_in(&cluster, login % 3).await;
        let asked = clients.iter().enumerate().map(|(nth, client)| {
            let mut kv = client.with_token(&token).kv;
            async move {
                let request = pb::RangeRequest {
                    key: "k".into(),
                    // A serializable read doesn't wait for the log, so only the token check can
                    // make the member catch up.
                    serializable: true,
                    ..Default::default()
                };
                let answer = kv.range(request).await;
                assert!(answer.is_ok(), "login {login}, member {nth}: {answer:?}");
            }
        });
        futures_util::future::join_all(asked).await;
    }
}
