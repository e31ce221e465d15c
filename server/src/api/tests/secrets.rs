//! Tests that log messages and errors contain no secrets.

use super::{
    auth::{TestUsers, test_users},
    *,
};
use std::sync::Mutex;

/// Collects the log.
#[derive(Clone, Default)]
struct Log(Arc<Mutex<Vec<u8>>>);

impl std::io::Write for Log {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0.lock().unwrap().extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

#[tokio::test]
async fn cve_2021_28235_logs_and_errors_contain_no_secrets() {
    let log = Log::default();
    let writer = log.clone();
    let lines = tracing_subscriber::fmt()
        .with_max_level(tracing::Level::DEBUG)
        .with_writer(move || writer.clone())
        .finish();
    // Only this test may set the global subscriber, which receives the messages of all threads.
    tracing::subscriber::set_global_default(lines).expect("no subscriber is set yet");
    let TestUsers {
        server,
        anonymous,
        root,
        ann,
    } = test_users().await;
    let mut errors = Vec::new();
    let canary = "canary-Passw0rd";
    errors.extend(anonymous.log_in("ann", canary).await.err());
    errors.extend(anonymous.log_in("nobody", canary).await.err());
    errors.extend(anonymous.with(canary).put("a").await.err());
    for password in [canary.to_owned(), canary.repeat(9)] {
        let change = pb::AuthUserChangePasswordRequest {
            name: "ann".to_owned(),
            password,
            ..Default::default()
        };
        errors.extend(
            ann.call::<pb::AuthUserChangePasswordResponse>("Auth/UserChangePassword", &change)
                .await
                .err(),
        );
        errors.extend(
            root.call::<pb::AuthUserChangePasswordResponse>("Auth/UserChangePassword", &change)
                .await
                .err(),
        );
    }
    let new = anonymous.log_in("ann", canary).await.unwrap();
    let hash = {
        let view = server.member.node.reads().view();
        String::from_utf8(view.auth().user("ann").unwrap().password_hash.to_vec()).unwrap()
    };
    server.stop().await;
    let logged = String::from_utf8_lossy(&log.0.lock().unwrap()).into_owned();
    assert!(
        logged.contains("invalid authentication was requested"),
        "the log was not captured"
    );
    let output = format!("{logged}{errors:?}");
    let secrets = [
        canary,
        new.token(),
        root.token(),
        ann.token(),
        hash.as_str(),
    ];
    for secret in secrets {
        // Look for the secret both as text and as a list of bytes, the form that `Debug` prints.
        let bytes = format!("{:?}", secret.as_bytes());
        assert!(!output.contains(secret) && !output.contains(bytes.trim_matches(['[', ']'])));
    }
}
