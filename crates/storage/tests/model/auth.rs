//! Random users, roles and permissions, and requests by users who have them.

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
        auth::{Right, Who},
        script::{Step, parse},
    },
};

/// Most runs start with these steps: authentication is enabled, and a user has
/// two roles with adjacent ranges.
const BEGINNING: &str = "user add root h; user grant root root; user add a h; role add r
    role grant r readwrite a..b; user grant a r; role add s; role grant s read b..\"\\xff\"
    user grant a s; auth enable";

/// Random plans for one run. The last step verifies the whole state.
pub fn plans() -> impl Strategy<Value = Vec<Plan>> {
    let beginning = parse(BEGINNING).expect("the beginning is a script");
    let steps = beginning.len();
    let steps = prop_oneof![2 => Just(steps), 1 => 0..steps];
    let begun = steps.prop_map(move |steps| beginning[..steps].to_vec());
    let step = prop_oneof![
        20 => by_somebody(change()).prop_map(|payload| Step::Apply(vec![payload])),
        20 => by_somebody(checked_payload()).prop_map(|payload| Step::Apply(vec![payload])),
        10 => vec(by_somebody(prop_oneof![change(), checked_payload()]), 2..6).prop_map(Step::Apply),
        20 => (who(), right()).prop_map(|(who, right)| Step::May(who, right)),
        4 => by_somebody(login()).prop_map(|payload| Step::Apply(vec![payload])),
        5 => some_step(),
        1 => Just(Step::Auth),
    ];
    (begun, vec(step, 1..70)).prop_map(|(begun, steps)| {
        let end = [Step::Verify, Step::Reopen, Step::Verify];
        begun
            .into_iter()
            .chain(steps)
            .chain(end)
            .map(Plan::new)
            .collect()
    })
}

/// Converts the raw revisions that [`who`] generates to ones near the current revision.
pub fn settle(step: &mut Step, current: u64) {
    let near = |raw: &mut u64| {
        *raw = match *raw {
            0 => 0,
            1 => current - 1,
            2 => current + 1,
            _ => current,
        };
    };
    match step {
        Step::May(who, _) => near(&mut who.revision),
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

fn who() -> impl Strategy<Value = Who> {
    let user = select(vec!["root", "root", "root", "a", "a", "a", "b", ""]);
    (user, 0..24_u64).prop_map(|(user, revision)| Who {
        user: user.to_owned(),
        revision,
    })
}

fn by_somebody(
    payload: impl Strategy<Value = EntryPayload>,
) -> impl Strategy<Value = EntryPayload> {
    (who(), payload).prop_map(|(who, mut payload)| {
        if let EntryPayload::Command(command) = &mut payload {
            Arc::make_mut(command).header = Some(CommandHeader {
                user: who.user,
                auth_revision: who.revision,
                ..CommandHeader::default()
            });
        }
        payload
    })
}

fn right() -> impl Strategy<Value = Right> {
    prop_oneof![
        8 => range().prop_map(|(key, range_end)| Right::Range(key, range_end)),
        4 => put().prop_map(Right::Put),
        4 => delete().prop_map(Right::DeleteRange),
        4 => write_txn().prop_map(Right::Txn),
        2 => lease_id().prop_map(Right::WriteLease),
        2 => lease_id().prop_map(Right::ReadLease),
        1 => user().prop_map(Right::User),
        1 => role().prop_map(Right::Role),
        2 => select(vec![Right::Login, Right::Admin, Right::Current]),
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
    // `BEGINNING` sets the passwords in the first log entries, so these indexes often match.
    (user(), 0..12_u64).prop_map(|(user, password_index)| {
        let token_digest = Bytes::new();
        let login = Login {
            user,
            token_digest,
            password_index,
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
