use super::*;
use crate::{
    EntryPayload, Rejection,
    fixture::{Store, put_request},
};
use sternpost_proto::{
    etcdserverpb as pb,
    internal::{
        AuthChange, Command, CommandHeader, Login, UserAdd, auth_change::Change, command::Verb,
    },
};

/// Applies a change as the user `root`.
fn change(store: &mut Store, change: Change) {
    let header = CommandHeader {
        user: ROOT.to_owned(),
        auth_revision: store.view().auth().revision(),
        ..CommandHeader::default()
    };
    let change = Some(change);
    let command = Command {
        header: Some(header),
        verb: Some(Verb::Auth(AuthChange { change })),
    };
    let entry = store.next(EntryPayload::Command(Arc::new(command)));
    let applied = store.apply(entry);
    assert!(applied.response.is_ok(), "{:?}", applied.response);
}

fn add_user(store: &mut Store, name: &str) {
    change(
        store,
        Change::UserAdd(UserAdd {
            name: name.to_owned(),
            options: None,
            password_hash: "hash".into(),
        }),
    );
}

fn enable(store: &mut Store) {
    add_user(store, ROOT);
    change(
        store,
        Change::UserGrantRole(pb::AuthUserGrantRoleRequest {
            user: ROOT.to_owned(),
            role: ROOT.to_owned(),
        }),
    );
    change(store, Change::Enabled(true));
}

#[test]
fn a_view_keeps_its_own_rights() {
    for mut store in Store::both() {
        let open = store.view();
        enable(&mut store);
        let closed = store.view();
        let anonymous = AuthInfo::default();
        assert_eq!(open.rights(anonymous).range(b"a", b""), Ok(()));
        assert_eq!(
            closed.rights(anonymous).range(b"a", b""),
            Err(Rejection::UserEmpty)
        );
        let root = AuthInfo {
            user: ROOT,
            revision: closed.auth().revision(),
        };
        add_user(&mut store, "a");
        assert_eq!(closed.rights(root).range(b"a", b""), Ok(()));
        assert_eq!(
            store.view().rights(root).range(b"a", b""),
            Err(Rejection::AuthOldRevision)
        );
    }
}

#[test]
fn users_survive_a_crash() {
    let mut store = Store::rocks();
    enable(&mut store);
    store.machine.flusher().flush().unwrap();
    let before = store.view().auth().clone();
    let mut store = store.crash();
    let view = store.view();
    assert_eq!(view.auth().status, before.status);
    assert_eq!(view.auth().users, before.users);
    let applied = store.run(Verb::Put(put_request("a", "1", 0)));
    assert_eq!(applied.response.unwrap_err(), Rejection::UserEmpty);
}

#[test]
fn debug_output_omits_password_hashes() {
    let mut store = Store::memory();
    add_user(&mut store, "a");
    assert!(!format!("{:?}", store.view().auth()).contains("hash"));
}

#[test]
fn a_login_does_not_change_the_stored_state() {
    for mut store in Store::both() {
        enable(&mut store);
        let before = store.view();
        let login = |password_index| {
            Verb::Login(Login {
                user: ROOT.to_owned(),
                password_index,
                ..Login::default()
            })
        };
        let password_index = before.auth().user(ROOT).unwrap().password_index;
        let applied = store.run(login(password_index));
        assert_eq!(
            applied.changes,
            [crate::StateChange::LoggedIn(applied.mark.index)]
        );
        let refused = store.run(login(password_index + 1));
        assert_eq!(refused.response.unwrap_err(), Rejection::AuthFailed);
        assert!(refused.changes.is_empty());
        let after = store.view();
        let state = |view: &crate::ReadView| (view.revision(), view.state_digest());
        assert_eq!(state(&after), state(&before));
    }
}

#[test]
fn users_and_roles_are_listed_by_name() {
    let mut store = Store::memory();
    for name in ["bob", "alice"] {
        add_user(&mut store, name);
    }
    for name in ["writer", "reader"] {
        let name = name.to_owned();
        change(&mut store, Change::RoleAdd(pb::AuthRoleAddRequest { name }));
    }
    let permission = Permission {
        key: "a".into(),
        ..Permission::default()
    };
    change(
        &mut store,
        Change::RoleGrantPermission(pb::AuthRoleGrantPermissionRequest {
            name: "reader".to_owned(),
            perm: Some(permission.clone()),
        }),
    );
    let view = store.view();
    let auth = view.auth();
    assert_eq!(auth.user_names().collect::<Vec<_>>(), ["alice", "bob"]);
    assert_eq!(auth.role_names().collect::<Vec<_>>(), ["reader", "writer"]);
    let users = ["alice", "bob"].map(|name| (name, auth.user(name).unwrap()));
    assert_eq!(auth.users().collect::<Vec<_>>(), users);
    let roles: Vec<_> = auth
        .roles()
        .map(|(name, role)| (name, role.permissions.clone()))
        .collect();
    assert_eq!(roles, [("reader", vec![permission]), ("writer", vec![])]);
}

#[test]
fn a_read_is_rejected_if_its_token_has_an_older_or_newer_auth_revision() {
    let mut store = Store::memory();
    enable(&mut store);
    let view = store.view();
    let check = |revision| {
        let user = ROOT;
        view.rights(AuthInfo { user, revision })
            .check_auth_revision()
    };
    let current = view.auth().revision();
    assert_eq!(check(current), Ok(()));
    assert_eq!(check(0), Ok(()), "a caller without a token");
    assert_eq!(check(current - 1), Err(Rejection::AuthOldRevision));
    assert_eq!(check(current + 1), Err(Rejection::AuthOldRevision));
}

#[test]
fn the_memory_changes_by_the_announced_growth() {
    let mut store = Store::memory();
    let (user, role) = (|| "u".to_owned(), || "r".to_owned());
    let grant = Change::RoleGrantPermission(pb::AuthRoleGrantPermissionRequest {
        name: role(),
        perm: Some(Permission {
            key: "a".into(),
            ..Permission::default()
        }),
    });
    let additions = [
        Change::UserAdd(UserAdd {
            name: user(),
            ..UserAdd::default()
        }),
        Change::RoleAdd(pb::AuthRoleAddRequest { name: role() }),
        grant,
        Change::UserGrantRole(pb::AuthUserGrantRoleRequest {
            user: user(),
            role: role(),
        }),
    ];
    let mut expected = 0;
    for addition in additions {
        expected += store.view().auth().growth(&addition);
        change(&mut store, addition.clone());
        assert_eq!(store.view().auth().memory_bytes(), expected);
        assert_eq!(store.view().auth().growth(&addition), 0);
    }
    let loaded = AuthStore::load(store.view().snapshot()).unwrap();
    assert_eq!(loaded.memory_bytes(), expected);

    let deletions = [
        Change::RoleDelete(pb::AuthRoleDeleteRequest { role: role() }),
        Change::UserDelete(pb::AuthUserDeleteRequest { name: user() }),
    ];
    for deletion in deletions {
        change(&mut store, deletion);
    }
    assert_eq!(store.view().auth().memory_bytes(), 0);
}

#[test]
fn merged_roles_follow_each_change_and_belong_to_one_user_and_kind() {
    let grant = |store: &mut Store, role: &str, key: &'static str| {
        let perm = Some(Permission {
            perm_type: Type::Read as i32,
            key: key.into(),
            range_end: Bytes::new(),
        });
        let name = role.to_owned();
        let request = pb::AuthRoleGrantPermissionRequest { name, perm };
        change(store, Change::RoleGrantPermission(request));
    };
    let mut store = Store::memory();
    enable(&mut store);
    for name in ["a", "b", "c", "d", "e"] {
        let request = pb::AuthRoleAddRequest { name: name.into() };
        change(&mut store, Change::RoleAdd(request));
        grant(&mut store, name, name);
    }
    for (user, roles) in [("ann", "abcd"), ("bob", "bcde")] {
        add_user(&mut store, user);
        for role in roles.chars().map(String::from) {
            let user = user.to_owned();
            let request = pb::AuthUserGrantRoleRequest { user, role };
            change(&mut store, Change::UserGrantRole(request));
        }
    }
    let readable = |store: &Store, user| {
        let view = store.view();
        let revision = view.auth().revision();
        let rights = view.rights(AuthInfo { user, revision });
        let may_read = |key: &char| rights.range(&[*key as u8], b"").is_ok();
        let keys: String = ('a'..='z').filter(may_read).collect();
        assert!(rights.put(&put_request("b", "", 0)).is_err());
        let cached = view.auth().merged.get(user, Type::Read, [].into_iter());
        assert_ne!(cached, Some(Arc::default()), "the check has used the cache");
        keys
    };
    assert_eq!(readable(&store, "ann"), "abcd");
    assert_eq!(readable(&store, "bob"), "bcde");
    grant(&mut store, "a", "z");
    assert_eq!(readable(&store, "ann"), "abcdz");
    let (name, role) = ("ann".to_owned(), "b".to_owned());
    let request = pb::AuthUserRevokeRoleRequest { name, role };
    change(&mut store, Change::UserRevokeRole(request));
    assert_eq!(readable(&store, "ann"), "acdz");
}
