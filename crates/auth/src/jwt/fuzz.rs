//! Fuzz target: arbitrary bytes as a JWT.

use super::{
    BASE64, Jwt,
    cache::VerifiedTokens,
    keys::{KeyFile, Keys, Method},
};
use base64::Engine as _;
use std::{sync::LazyLock, time::Duration};

/// If the first byte is even, the remaining bytes are used as a token, which must be rejected. If
/// it is odd, they are used as the header and claims of a correctly signed token. The second case
/// matters because an attacker who has obtained a signing key can sign malformed contents.
pub fn fuzz_token(data: &[u8]) {
    static JWT: LazyLock<Jwt> = LazyLock::new(|| {
        let method = Method::find("HS256").expect("a method");
        let secret = KeyFile {
            name: String::new(),
            content: b"secret".to_vec(),
        };
        Jwt {
            method: "HS256".to_owned(),
            keys: Keys::new(method, Some(&secret), None).expect("a key"),
            ttl: Duration::from_secs(1),
            verified: VerifiedTokens::new(),
        }
    });
    let Some((kind, data)) = data.split_first() else {
        return;
    };
    if kind % 2 == 0 {
        let claims = JWT.check(&String::from_utf8_lossy(data));
        assert_eq!(claims, None, "an unsigned token must be rejected");
        return;
    }
    let mut parts = data.splitn(2, |byte| *byte == b'\n');
    let parts = [(); 2].map(|()| BASE64.encode(parts.next().unwrap_or_default()));
    let signed = parts.join(".");
    let signature = JWT.keys.sign(signed.as_bytes()).expect("there is a key");
    let _ = JWT.check(&format!("{signed}.{}", BASE64.encode(signature)));
}
