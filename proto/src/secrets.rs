//! `Debug` for messages that contain a password, its hash, or a token: secret fields are redacted.
//! `build.rs` lists these messages. The crate doesn't compile if a message is listed there but not
//! here.

use crate::{authpb, etcdlog, etcdserverpb as pb, internal};
use std::fmt;

/// The placeholder for a secret field.
struct Redacted;

impl fmt::Debug for Redacted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("(secret)")
    }
}

/// Implements `Debug`. For each message, list the visible fields, then the secret ones.
macro_rules! secrets {
    ($($module:ident::$message:ident { $($shown:ident),* ; $($secret:ident),+ })+) => {
        $(impl fmt::Debug for $module::$message {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                // If a message gains a field, this pattern fails to compile until the field is
                // added to one of the two lists.
                let Self { $($shown,)* $($secret: _),+ } = self;
                f.debug_struct(stringify!($message))
                    $(.field(stringify!($shown), $shown))*
                    $(.field(stringify!($secret), &Redacted))+
                    .finish()
            }
        })+
    };
}

secrets! {
    authpb::User { name, roles, options; password }
    etcdlog::Authenticate { name; simple_token }
    pb::AuthenticateRequest { name; password }
    pb::AuthenticateResponse { header; token }
    pb::AuthUserAddRequest { name, options; password, hashed_password }
    pb::AuthUserChangePasswordRequest { name; password, hashed_password }
    internal::AuthRows { status, roles; users }
    internal::Login { user, token_digest, password_index; etcd_letters }
    internal::UserAdd { name, options; password_hash }
    internal::UserChangePassword { name; password_hash }
    internal::UserRecord { no_password, roles, password_index; password_hash }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn debug_output_shows_the_user_but_not_the_password() {
        let request = pb::AuthenticateRequest {
            name: "ann".to_owned(),
            password: "canary".to_owned(),
        };
        let shown = format!("{request:?}");
        assert!(
            shown.contains("ann") && !shown.contains("canary"),
            "{shown}"
        );
        let change = internal::auth_change::Change::UserAdd(internal::UserAdd {
            password_hash: "canary".into(),
            ..Default::default()
        });
        assert!(!format!("{change:?}").contains("canary"));
    }
}
