//! Generates random users, roles and permissions, and requests that those users make.

use super::generate::{
    Plan, checked_payload, delete, key, lease_id, put, range, some_step, write_txn,
};
use bytes::Bytes;
use proptest::{
    collection::vec,
    prelude::{Just, Strategy, any, prop_oneof},
    sample::select,
};
use std::sync::Arc;
use sternpost_proto::{
    authpb::{Permission, UserAddOptions},
    etcdserverpb as pb,
    internal::{
        AuthChange, Command, CommandHeader, Login, UserAdd, UserChangePassword,
        auth_change::Change, command::Verb,
    },
};
use sternpost_storage::{
    EntryPayload,
    testing::{
        auth::{Action, Caller},
        script::{Step, parse},
    },
};

/// Most runs start with these steps, which enable authentication and give one user two roles with
/// adjacent key ranges.
const SETUP: &str = "user add root h; user grant root root; user add a h; role add r
    role grant r readwrite a..b; user grant a r; role add s; role grant s read b..\"\\xff\"
    user grant a s; auth enable";

/// Random plans (steps whose revisions are filled in later) for one run. The last step verifies the
/// whole state.
pub fn plans() -> impl Strategy<Value = Vec<Plan>> {
    let setup = parse(SETUP).expect("the beginning is a script");
    let steps = setup.len();
    let steps = prop_oneof![2 => Just(steps), 1 => 0..steps];
    let setup_steps = steps.prop_map(move |steps| setup[..steps].to_vec());
    let step = prop_oneof![
        20 => with_caller(change()).prop_map(|payload| Step::Apply(vec![payload])),
        20 => with_caller(checked_payload()).prop_map(|payload| Step::Apply(vec![payload])),
        10 => vec(with_caller(prop_oneof![change(), checked_payload()]), 2..6).prop_map(Step::Apply),
        20 => (caller(), right()).prop_map(|(caller, right)| Step::May(caller, right)),
        4 => with_caller(login()).prop_map(|payload| Step::Apply(vec![payload])),
        5 => some_step(),
        1 => Just(Step::Auth),
    ];
    (setup_steps, vec(step, 1..70)).prop_map(|(setup_steps, steps)| {
        let end = [Step::Verify, Step::Reopen, Step::Verify];
        setup_steps
            .into_iter()
            .chain(steps)
            .chain(end)
            .map(Plan::new)
            .collect()
    })
}

/// Replaces the placeholder auth revisions that [`caller`] generates with revisions near `current`.
/// A revision of 0 stays 0.
pub fn resolve(step: &mut Step, current: u64) {
    let near = |raw: &mut u64| {
        *raw = match *raw {
            0 => 0,
            1 => current - 1,
            2 => current + 1,
            _ => current,
        };
    };
    match step {
        Step::May(caller, _) => near(&mut caller.revision),
        Step::Apply(payloads) => {
            for payload in payloads {
                if let EntryPayload::Command(command) = payload
                    && let Some(header) = &mut Arc::make_mut(command).header
                {
                    near(&mut header.auth_revision);
                }
            }
        }
        _ => {}
    }
}

fn caller() -> impl Strategy<Value = Caller> {
    let user = select(vec!["root", "root", "root", "a", "a", "a", "b", ""]);
    (user, 0..24_u64).prop_map(|(user, revision)| Caller {
        user: user.to_owned(),
        revision,
    })
}

fn with_caller(
    payload: impl Strategy<Value = EntryPayload>,
) -> impl Strategy<Value = EntryPayload> {
    (caller(), payload).prop_map(|(caller, mut payload)| {
        if let EntryPayload::Command(command) = &mut payload {
            Arc::make_mut(command).header = Some(CommandHeader {
                user: caller.user,
                auth_revision: caller.revision,
                ..CommandHeader::default()
            });
        }
        payload
    })
}

fn right() -> impl Strategy<Value = Action> {
    prop_oneof![
        8 => range().prop_map(|(key, range_end)| Action::Range(key, range_end)),
        4 => put().prop_map(Action::Put),
        4 => delete().prop_map(Action::DeleteRange),
        4 => write_txn().prop_map(Action::Txn),
        2 => lease_id().prop_map(Action::WriteLease),
        2 => lease_id().prop_map(Action::ReadLease),
        1 => user().prop_map(Action::User),
        1 => role().prop_map(Action::Role),
        2 => select(vec![Action::Login, Action::Admin, Action::Current]),
    ]
}

fn user() -> impl Strategy<Value = String> {
    select(vec!["root", "a", "a", "b", ""]).prop_map(str::to_owned)
}

fn role() -> impl Strategy<Value = String> {
    select(vec!["root", "r", "r", "s", "s", ""]).prop_map(str::to_owned)
}

fn hash() -> impl Strategy<Value = Bytes> {
    select(vec!["", "h", "i"]).prop_map(Bytes::from)
}

fn login() -> impl Strategy<Value = EntryPayload> {
    // `SETUP` sets the passwords in the first log entries, so a low index often matches the entry
    // that set the user's password.
    (user(), 0..12_u64).prop_map(|(user, password_index)| {
        let token_digest = Bytes::new();
        let login = Login {
            user,
            token_digest,
            password_index,
            ..Login::default()
        };
        EntryPayload::Command(Arc::new(Command {
            header: None,
            verb: Some(Verb::Login(login)),
        }))
    })
}

fn permission() -> impl Strategy<Value = Permission> {
    let keys = prop_oneof![20 => key(), 1 => Just(Bytes::new())];
    (0..3_i32, keys, range()).prop_map(|(perm_type, key, (_, range_end))| Permission {
        perm_type,
        key,
        range_end,
    })
}

fn change() -> impl Strategy<Value = EntryPayload> {
    let change = prop_oneof![
        3 => Just(Change::Enabled(true)),
        1 => Just(Change::Enabled(false)),
        3 => (user(), any::<bool>(), hash()).prop_map(|(name, no_password, password_hash)| {
            let options = no_password.then_some(UserAddOptions { no_password });
            Change::UserAdd(UserAdd { name, options, password_hash })
        }),
        1 => user().prop_map(|name| Change::UserDelete(pb::AuthUserDeleteRequest { name })),
        2 => (user(), proptest::option::of(hash())).prop_map(|(name, password_hash)| {
            Change::UserChangePassword(UserChangePassword { name, password_hash })
        }),
        5 => (user(), role()).prop_map(|(user, role)| {
            Change::UserGrantRole(pb::AuthUserGrantRoleRequest { user, role })
        }),
        2 => (user(), role()).prop_map(|(name, role)| {
            Change::UserRevokeRole(pb::AuthUserRevokeRoleRequest { name, role })
        }),
        3 => role().prop_map(|name| Change::RoleAdd(pb::AuthRoleAddRequest { name })),
        1 => role().prop_map(|role| Change::RoleDelete(pb::AuthRoleDeleteRequest { role })),
        12 => (role(), proptest::option::weighted(0.95, permission())).prop_map(|(name, perm)| {
            Change::RoleGrantPermission(pb::AuthRoleGrantPermissionRequest { name, perm })
        }),
        3 => (role(), range()).prop_map(|(role, (key, range_end))| {
            Change::RoleRevokePermission(pb::AuthRoleRevokePermissionRequest {
                role,
                key,
                range_end,
            })
        }),
    ];
    change.prop_map(|change| {
        let change = Some(change);
        let verb = Some(Verb::Auth(AuthChange { change }));
        EntryPayload::Command(Arc::new(Command { header: None, verb }))
    })
}
