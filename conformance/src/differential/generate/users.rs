//! Generates requests about users, roles, permissions and logins, and chooses the caller of every
//! request.
//!
//! Requests that must succeed for the run to continue are sent as root. If root has a certificate,
//! the run sometimes disables authentication and enables it again. Runs without certificates never
//! disable it, because root relies on a token there, and disabling authentication would invalidate
//! that token.

use super::Generator;
use super::auth_state::AuthState;
use crate::differential::op::{Op, Reply};
use crate::differential::users::{AuthRequest, CallerIdentity};
use rand::RngExt;
use sternpost_proto::authpb::{Permission, UserAddOptions};
use sternpost_proto::etcdserverpb as pb;

/// The user and role with all permissions.
const ROOT: &str = "root";
/// The users other than root. Some of them may have certificates.
pub const USERS: [&str; 4] = ["u0", "u1", "u2", "u3"];
const ROLES: [&str; 4] = ["r0", "r1", "r2", "r3"];
/// All passwords that users get.
pub const PASSWORDS: [&str; 3] = ["one", "two", ""];
/// Number of operations after which disabled authentication is enabled again.
const AUTH_OFF_OPS: usize = 60;
/// Number of random grants with which a run on a mixed cluster begins.
const MIXED_GRANTS: usize = 100;
/// One in this many operations is about users.
const AUTH_RATIO: u32 = 4;

impl Generator {
    /// Creates a generator for this seed that also tests authentication. If `certified` is set,
    /// some users have certificates, and the run's initial connection uses root's certificate.
    #[must_use]
    pub fn with_users(seed: u64, certified: bool) -> Self {
        let mut generator = Self::new(seed);
        generator.users = Some(AuthState {
            certified,
            enabled: !certified,
            ..Default::default()
        });
        for (role, prefix) in ROLES.into_iter().zip(["a", "m", "p/", "\0"]) {
            let permission = Permission {
                perm_type: 2,
                key: prefix.into(),
                range_end: if prefix == "\0" { "\0" } else { "q" }.into(),
            };
            generator.queue.push_back(add_role(role));
            generator.queue.push_back(grant(role, permission));
        }
        for (user, role) in USERS.into_iter().zip(ROLES) {
            generator.queue.push_back(add_user(user));
            generator.queue.push_back(grant_role(user, role));
        }
        if certified {
            generator.enable_auth();
        } else {
            let logins = USERS.map(|user| generator.log_in(user));
            generator.queue.extend(logins);
        }
        generator
    }

    /// Creates a generator for a mixed cluster in which root has logged in. Its roles begin large.
    #[must_use]
    pub fn for_mixed_cluster(seed: u64) -> Self {
        let mut generator = Self::with_users(seed, false);
        for role in ROLES.into_iter().cycle().take(MIXED_GRANTS) {
            let grant = generator.grant_permission(role.to_owned());
            generator.queue.push_back(grant);
        }
        generator
    }

    /// Chooses the caller that sends `op`, the most recently generated operation.
    pub fn caller(&mut self, op: &Op) -> CallerIdentity {
        let Some(users) = &self.users else {
            return CallerIdentity::InitialConnection;
        };
        // `Op::LargeRevision` consists of several requests, and hangs if one of them is denied.
        let is_large = matches!(op, Op::LargeRevision { .. });
        if !users.enabled || self.queued || is_large {
            return CallerIdentity::InitialConnection;
        }
        let certified = users.certified;
        let user = USERS[self.rng.random_range(0..USERS.len())].to_owned();
        match self.rng.random_range(0..100) {
            0..45 => CallerIdentity::InitialConnection,
            45..70 if certified => CallerIdentity::Certificate(user),
            // Unlike etcd, Sternpost refuses all calls with a revoked JWT.
            45..90 if !(certified && users.revoked.contains(&user)) => CallerIdentity::Token(user),
            90..95 => CallerIdentity::Anonymous,
            _ => CallerIdentity::InvalidToken,
        }
    }

    /// Generates an operation about users, if it is time for one.
    pub(super) fn next_auth_op(&mut self) -> Option<Op> {
        let drawn = self.drawn;
        let users = self.users.as_ref()?;
        if !users.enabled && drawn > users.off_since + AUTH_OFF_OPS {
            self.enable_auth();
            return self.queue.pop_front();
        }
        self.one_in(AUTH_RATIO).then(|| self.auth_op())
    }

    /// Queues the steps that prepare for enabling authentication: delete root, add root, and grant
    /// it the root role. Each step is followed by an attempt to enable authentication. Only the
    /// attempt after the last step may succeed.
    fn enable_auth(&mut self) {
        let root = pb::AuthUserDeleteRequest {
            name: ROOT.to_owned(),
        };
        for auth_op in [
            Op::Users(AuthRequest::UserDelete(root)),
            add_user(ROOT),
            grant_role(ROOT, ROOT),
        ] {
            self.queue.push_back(auth_op);
            self.queue.push_back(Op::Users(AuthRequest::Enable));
        }
    }

    /// Logs a user in with the current password, if the user has one.
    fn log_in(&self, user: &str) -> Op {
        let users = self.users.as_ref();
        let password = users.and_then(|users| users.passwords.get(user));
        Op::Authenticate(pb::AuthenticateRequest {
            name: user.to_owned(),
            password: password.map_or_else(|| PASSWORDS[0].to_owned(), Clone::clone),
        })
    }

    fn auth_op(&mut self) -> Op {
        let (user, role) = (self.user(), self.role());
        let certified = self.users.as_ref().is_some_and(|users| users.certified);
        Op::Users(match self.rng.random_range(0..100) {
            0..16 => return self.grant_permission(role),
            16..22 => self.revoke_permission(role),
            22..28 if user == ROOT => return add_user(ROOT),
            22..28 => self.new_user(user),
            28..33 => AuthRequest::UserDelete(pb::AuthUserDeleteRequest { name: user }),
            33..45 => return grant_role(&user, &role),
            45..50 => AuthRequest::RevokeRole(pb::AuthUserRevokeRoleRequest { name: user, role }),
            50..55 => return add_role(&role),
            55..57 => AuthRequest::RoleDelete(pb::AuthRoleDeleteRequest { role }),
            57..63 => AuthRequest::UserGet(pb::AuthUserGetRequest { name: user }),
            63..66 => AuthRequest::UserList,
            66..73 => AuthRequest::RoleGet(pb::AuthRoleGetRequest { role }),
            73..76 => AuthRequest::RoleList,
            76..80 if certified || user != ROOT => self.change_password(user),
            80..95 => return self.log_in(&user),
            95..97 => {
                let password = self.password();
                return Op::Authenticate(pb::AuthenticateRequest {
                    name: user,
                    password,
                });
            }
            97..98 if certified => AuthRequest::Disable,
            _ => AuthRequest::Enable,
        })
    }

    fn user(&mut self) -> String {
        match self.rng.random_range(0..20) {
            0 => String::new(),
            1 => "nobody".to_owned(),
            2..4 => ROOT.to_owned(),
            nth => USERS[nth % USERS.len()].to_owned(),
        }
    }

    fn role(&mut self) -> String {
        match self.rng.random_range(0..20) {
            0 => String::new(),
            1 => "nothing".to_owned(),
            2 => ROOT.to_owned(),
            nth => ROLES[nth % ROLES.len()].to_owned(),
        }
    }

    fn password(&mut self) -> String {
        PASSWORDS[self.rng.random_range(0..PASSWORDS.len())].to_owned()
    }

    fn new_user(&mut self, name: String) -> AuthRequest {
        let no_password = self.one_in(6);
        AuthRequest::UserAdd(pb::AuthUserAddRequest {
            name,
            password: self.password(),
            options: (no_password || self.one_in(3)).then_some(UserAddOptions { no_password }),
            hashed_password: self.hash(),
        })
    }

    fn change_password(&mut self, name: String) -> AuthRequest {
        AuthRequest::ChangePassword(pb::AuthUserChangePasswordRequest {
            name,
            password: self.password(),
            hashed_password: self.hash(),
        })
    }

    /// Draws a value for `hashedPassword`, a field that clients shouldn't set. The value is usually
    /// empty. Otherwise it is either invalid base64, or valid base64 that doesn't encode a hash.
    fn hash(&mut self) -> String {
        match self.rng.random_range(0..10) {
            0 => "AAAA".to_owned(),
            1 => "no base64!".to_owned(),
            _ => String::new(),
        }
    }

    fn grant_permission(&mut self, role: String) -> Op {
        let (key, range_end) = self.span();
        let permission = Permission {
            perm_type: [0, 1, 2, 2, 7][self.rng.random_range(0..5)],
            key,
            range_end,
        };
        if self.one_in(15) {
            let request = pb::AuthRoleGrantPermissionRequest {
                name: role,
                perm: None,
            };
            return Op::Users(AuthRequest::GrantPermission(request));
        }
        grant(&role, permission)
    }

    fn revoke_permission(&mut self, role: String) -> AuthRequest {
        let granted = self.users.as_ref().map_or(0, |users| users.granted.len());
        let nth = self.rng.random_range(0..=granted);
        let known = self.users.as_ref().and_then(|users| users.granted.get(nth));
        let (role, permission) = known.cloned().unwrap_or((role, Permission::default()));
        AuthRequest::RevokePermission(pb::AuthRoleRevokePermissionRequest {
            role,
            key: permission.key,
            range_end: permission.range_end,
        })
    }

    /// Records a response that was the same on both servers.
    pub(super) fn observe_users(&mut self, op: &Op, reply: &Reply) {
        if let (Op::Authenticate(login), Reply::Authenticate(_), Some(users)) =
            (op, reply, &mut self.users)
        {
            users.revoked.remove(&login.name);
        }
        let (Op::Users(auth_op), Reply::Users(_)) = (op, reply) else {
            return;
        };
        let drawn = self.drawn;
        let users = self.users.as_mut();
        if users.is_some_and(|users| users.learn(auth_op, drawn)) {
            let logins = [ROOT].into_iter().chain(USERS);
            let logins: Vec<Op> = logins.map(|user| self.log_in(user)).collect();
            self.queue.extend(logins);
        }
    }
}

fn add_user(name: &str) -> Op {
    Op::Users(AuthRequest::UserAdd(pb::AuthUserAddRequest {
        name: name.to_owned(),
        password: PASSWORDS[0].to_owned(),
        ..Default::default()
    }))
}

fn add_role(name: &str) -> Op {
    Op::Users(AuthRequest::RoleAdd(pb::AuthRoleAddRequest {
        name: name.to_owned(),
    }))
}

fn grant_role(user: &str, role: &str) -> Op {
    Op::Users(AuthRequest::GrantRole(pb::AuthUserGrantRoleRequest {
        user: user.to_owned(),
        role: role.to_owned(),
    }))
}

fn grant(role: &str, permission: Permission) -> Op {
    Op::Users(AuthRequest::GrantPermission(
        pb::AuthRoleGrantPermissionRequest {
            name: role.to_owned(),
            perm: Some(permission),
        },
    ))
}
