//! Users and roles are kept in memory. A member with 256 MiB refuses more of them than it can hold
//! and replay.

use super::long_keys::{assert_within_limit, noise, start};
use futures_util::future::join_all;
use sternpost_conformance::client::Client;
use sternpost_conformance::target::Target;
use sternpost_proto::{authpb, etcdserverpb as pb};
use tonic::{Code, Status};

async fn add_role(client: &Client, name: &str) -> Result<(), Status> {
    let request = pb::AuthRoleAddRequest { name: name.into() };
    client.auth.clone().role_add(request).await.map(drop)
}

async fn grant(client: &Client, role: &str, key: Vec<u8>) -> Result<(), Status> {
    grant_range(client, role, key, Vec::new()).await
}

async fn grant_range(
    client: &Client,
    role: &str,
    key: Vec<u8>,
    end: Vec<u8>,
) -> Result<(), Status> {
    let request = pb::AuthRoleGrantPermissionRequest {
        name: role.into(),
        perm: Some(authpb::Permission {
            perm_type: authpb::permission::Type::Readwrite.into(),
            key: key.into(),
            range_end: end.into(),
        }),
    };
    let mut auth = client.auth.clone();
    auth.role_grant_permission(request).await.map(drop)
}

fn key(prefix: &[u8], number: usize) -> Vec<u8> {
    [prefix, format!("{number:06}").as_bytes()].concat()
}

/// Makes up to `most` changes, `writers` at a time, until all of a round are refused. Then replays
/// them, and returns the number of the accepted ones.
async fn fill(
    target: &mut Target,
    (most, writers): (usize, usize),
    change: impl AsyncFn(&Client, usize) -> Result<(), Status>,
) -> usize {
    let (client, mut accepted) = (target.client().await, 0);
    for first in (0..most).step_by(writers) {
        let results = join_all((first..first + writers).map(|it| change(&client, it))).await;
        let refusals = Vec::from_iter(results.into_iter().filter_map(Result::err));
        for refusal in &refusals {
            assert_eq!(refusal.code(), Code::ResourceExhausted, "{refusal}");
            assert!(refusal.message().contains("users and roles"), "{refusal}");
        }
        if refusals.len() == writers {
            break;
        }
        accepted += writers - refusals.len();
        assert_within_limit(target, &format!("{accepted} changes"));
    }
    target.kill();
    target.restart();
    let mut auth = target.client().await.auth;
    let status = auth.auth_status(pb::AuthStatusRequest {}).await;
    assert!(status.expect("a status").into_inner().auth_revision > accepted as u64);
    assert_within_limit(target, "replayed");
    accepted
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_roles_never_exhaust_the_memory() {
    let (mut target, prefix) = (start(), noise(1_000_000));
    let add = async |client: &Client, number: usize| {
        add_role(client, &number.to_string()).await?;
        grant(client, &number.to_string(), key(&prefix, 0)).await
    };
    assert!((5..400).contains(&fill(&mut target, (400, 1), add).await));

    let mut client = target.client().await;
    let again = grant(&client, "0", key(&prefix, 0)).await;
    again.expect("an existing permission takes no more memory");
    let deletion = pb::AuthRoleDeleteRequest { role: "0".into() };
    client.auth.role_delete(deletion).await.expect("a deletion");
    add(&client, 0).await.expect("the advice helps");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_grants_never_exhaust_the_memory() {
    let (mut target, prefix) = (start(), noise(1_000_000));
    add_role(&target.client().await, "r").await.unwrap();
    let add = async |client: &Client, number| grant(client, "r", key(&prefix, number)).await;
    assert!((1..10).contains(&fill(&mut target, (400, 40), add).await));
}

/// Each of these small requests writes the whole role again.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn small_grants_to_a_large_role_never_exhaust_the_memory() {
    let (mut target, end) = (start(), [b"z", &*noise(1_000_000)].concat());
    add_role(&target.client().await, "r").await.unwrap();
    let large = async |client: &Client, number| {
        grant_range(client, "r", key(b"a", number), end.clone()).await
    };
    assert!(fill(&mut target, (400, 1), large).await >= 3);
    let small = async |client: &Client, number| grant(client, "r", key(b"", number)).await;
    assert_eq!(fill(&mut target, (120, 30), small).await, 120);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn long_password_hashes_never_exhaust_the_memory() {
    let add = async |client: &Client, number: usize| {
        let (mut auth, name) = (client.auth.clone(), number.to_string());
        let user = pb::AuthUserAddRequest {
            name: name.clone(),
            ..Default::default()
        };
        auth.user_add(user).await?;
        let password = pb::AuthUserChangePasswordRequest {
            name,
            hashed_password: "A".repeat(1_400_000),
            ..Default::default()
        };
        auth.user_change_password(password).await.map(drop)
    };
    assert!((20..400).contains(&fill(&mut start(), (400, 1), add).await));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn thousands_of_tenants_fit() {
    let add = async |client: &Client, number: usize| {
        let (mut auth, name) = (client.auth.clone(), format!("tenant-{number:06}"));
        add_role(client, &name).await?;
        grant(client, &name, format!("/tenants/{name}/state").into()).await?;
        let user = pb::AuthUserAddRequest {
            name: name.clone(),
            options: Some(authpb::UserAddOptions { no_password: true }),
            ..Default::default()
        };
        auth.user_add(user).await?;
        let (user, role) = (name.clone(), name);
        let request = pb::AuthUserGrantRoleRequest { user, role };
        auth.user_grant_role(request).await.map(drop)
    };
    assert_eq!(fill(&mut start(), (20_000, 200), add).await, 20_000);
}

#[tokio::test]
async fn a_full_member_still_creates_root_at_its_start() {
    let mut target = start();
    let (client, mut names) = (target.client().await, (0..).map(|it: u32| it.to_string()));
    for bytes in [1_000_000, 30_000, 1_000, 1] {
        for name in names.by_ref().take(400) {
            let is_added = add_role(&client, &name).await.is_ok();
            if !is_added || grant(&client, &name, vec![b'k'; bytes]).await.is_err() {
                break;
            }
        }
    }
    add_role(&client, &"r".repeat(60)).await.unwrap_err();

    let password = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&password, "secret").unwrap();
    let variable = "ETCD_STERNPOST_ROOT_PASSWORD_FILE".to_owned();
    target.kill();
    target.set_environment(vec![(variable, password.path().to_owned())]);
    target.restart();
    let mut auth = target.client().await.auth;
    let status = auth.auth_status(pb::AuthStatusRequest {}).await;
    assert!(status.unwrap().into_inner().enabled);
}
