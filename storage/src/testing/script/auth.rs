//! Parses and prints the statements about users, roles and permissions.

use super::{
    Step,
    parse::{ParseError, Parser},
    print::{permission_text, quote},
    render::Lines,
};
use crate::{
    apply::EntryPayload,
    testing::auth::{Action, AuthSummary, Caller},
};
use std::sync::Arc;
use sternpost_proto::{
    authpb::{self, permission::Type},
    etcdserverpb as pb,
    internal::{AuthChange, CommandHeader, UserAdd, UserChangePassword, auth_change::Change},
};

impl Parser {
    fn caller(&mut self) -> Result<Caller, ParseError> {
        Ok(Caller {
            user: self.text()?,
            revision: self.number()?,
        })
    }

    /// Parses the rest of an `as` statement: a user, an auth revision, and a statement.
    pub(super) fn payload_of_user(&mut self) -> Result<EntryPayload, ParseError> {
        let caller = self.caller()?;
        let EntryPayload::Command(mut command) = self.payload()? else {
            return self.error("expected a command");
        };
        Arc::make_mut(&mut command).header = Some(CommandHeader {
            user: caller.user,
            auth_revision: caller.revision,
            ..CommandHeader::default()
        });
        Ok(EntryPayload::Command(command))
    }

    /// Parses the rest of an `auth`, `user` or `role` statement.
    pub(super) fn auth_change(&mut self, about: &str) -> Result<AuthChange, ParseError> {
        let action = self.text()?;
        let change = match (about, action.as_str()) {
            ("auth", "enable") => Change::Enabled(true),
            ("auth", "disable") => Change::Enabled(false),
            ("user", _) => self.user_change(&action)?,
            ("role", _) => self.role_change(&action)?,
            _ => return self.error(format!("auth can't {action}")),
        };
        let change = Some(change);
        Ok(AuthChange { change })
    }

    fn user_change(&mut self, action: &str) -> Result<Change, ParseError> {
        let name = self.text()?;
        Ok(match action {
            "add" => {
                let no_password = self.take_word("no_password");
                Change::UserAdd(UserAdd {
                    name,
                    options: no_password.then_some(authpb::UserAddOptions { no_password }),
                    password_hash: if self.has_word() {
                        self.word()?
                    } else {
                        Default::default()
                    },
                })
            }
            "delete" => Change::UserDelete(pb::AuthUserDeleteRequest { name }),
            "password" => Change::UserChangePassword(UserChangePassword {
                name,
                password_hash: if self.has_word() {
                    Some(self.word()?)
                } else {
                    None
                },
            }),
            "grant" => Change::UserGrantRole(pb::AuthUserGrantRoleRequest {
                user: name,
                role: self.text()?,
            }),
            "revoke" => Change::UserRevokeRole(pb::AuthUserRevokeRoleRequest {
                name,
                role: self.text()?,
            }),
            _ => return self.error(format!("unknown user action {action}")),
        })
    }

    fn role_change(&mut self, action: &str) -> Result<Change, ParseError> {
        let name = self.text()?;
        Ok(match action {
            "add" => Change::RoleAdd(pb::AuthRoleAddRequest { name }),
            "delete" => Change::RoleDelete(pb::AuthRoleDeleteRequest { role: name }),
            "grant" => Change::RoleGrantPermission(pb::AuthRoleGrantPermissionRequest {
                name,
                perm: if self.has_word() {
                    Some(self.permission()?)
                } else {
                    None
                },
            }),
            "revoke" => {
                let (key, range_end) = self.range()?;
                Change::RoleRevokePermission(pb::AuthRoleRevokePermissionRequest {
                    role: name,
                    key,
                    range_end,
                })
            }
            _ => return self.error(format!("unknown role action {action}")),
        })
    }

    fn permission(&mut self) -> Result<authpb::Permission, ParseError> {
        let kind = self.text()?;
        let Some(kind) = Type::from_str_name(&kind.to_ascii_uppercase()) else {
            return self.error(format!("unknown permission type {kind}"));
        };
        let (key, range_end) = self.range()?;
        Ok(authpb::Permission {
            perm_type: kind as i32,
            key,
            range_end,
        })
    }

    /// Parses the rest of a `may` statement: a user, an auth revision, and an action.
    pub(super) fn may_statement(&mut self) -> Result<Step, ParseError> {
        let caller = self.caller()?;
        let right = match self.text()?.as_str() {
            "login" => Action::Login,
            "admin" => Action::Admin,
            "current" => Action::Current,
            "get" => {
                let (key, range_end) = self.range()?;
                Action::Range(key, range_end)
            }
            "put" => Action::Put(self.put()?),
            "delete" => Action::DeleteRange(self.delete()?),
            "txn" => Action::Txn(self.txn()?),
            "write_lease" => Action::WriteLease(self.number()?),
            "read_lease" => Action::ReadLease(self.number()?),
            "user" => Action::User(self.text()?),
            "role" => Action::Role(self.text()?),
            other => return self.error(format!("unknown right {other}")),
        };
        Ok(Step::May(caller, right))
    }
}

/// Prints users and roles, one per line.
pub(super) fn summary(lines: &mut Lines, auth: &AuthSummary) {
    let AuthSummary {
        enabled,
        revision,
        enabled_index,
        users,
        roles,
    } = auth;
    let status = if *enabled {
        format!("on since entry {enabled_index}")
    } else {
        "off".to_owned()
    };
    lines.line(format!("auth {status}, revision {revision}"));
    for (name, user) in users {
        let password = if user.no_password {
            "no password".to_owned()
        } else {
            format!("password {}", quote(&user.password_hash))
        };
        let (name, since) = (quote(name.as_bytes()), user.password_index);
        let roles = user.roles.join(", ");
        lines.line(format!(
            "user {name} {password} since entry {since} roles [{roles}]"
        ));
    }
    for (name, permissions) in roles {
        lines.line(format!("role {}", quote(name.as_bytes())));
        lines.indented(|lines| {
            let texts = permissions.iter().map(permission_text);
            texts.for_each(|text| lines.line(text));
        });
    }
}
