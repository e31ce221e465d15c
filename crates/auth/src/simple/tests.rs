use super::*;
use crate::{AuthError, TokenVerifier as _, Tokens};
use sternpost_proto::{
    etcdserverpb::AuthUserGrantRoleRequest,
    internal::{AuthChange, Command, CommandHeader, UserAdd, auth_change::Change, command::Verb},
};
use sternpost_storage::{Entry, EntryPayload, LogMark, StateMachine};

const TTL: Duration = Duration::from_secs(300);

/// An auth store in which entry 1 adds `root`, entry 2 adds `ann`, and entry 4 enables
/// authentication.
struct Users {
    machine: StateMachine,
    index: u64,
}

impl Users {
    fn new() -> Self {
        let machine = StateMachine::in_memory();
        let mut users = Self { machine, index: 0 };
        let add = |name: &str| {
            Change::UserAdd(UserAdd {
                name: name.to_owned(),
                ..Default::default()
            })
        };
        users.change(add("root"));
        users.change(add("ann"));
        users.change(Change::UserGrantRole(AuthUserGrantRoleRequest {
            user: "root".to_owned(),
            role: "root".to_owned(),
        }));
        users.change(Change::Enabled(true));
        users
    }

    fn change(&mut self, change: Change) {
        self.index += 1;
        let header = CommandHeader {
            user: "root".to_owned(),
            auth_revision: self.auth(AuthStore::revision),
            ..Default::default()
        };
        let verb = Verb::Auth(AuthChange {
            change: Some(change),
        });
        let entry = Entry {
            is_awaited: true,
            mark: LogMark {
                term: 1,
                index: self.index,
            },
            payload: EntryPayload::Command(Arc::new(Command {
                header: Some(header),
                verb: Some(verb),
            })),
        };
        let batch = self.machine.apply_batch(&[entry]).unwrap();
        assert!(batch.outcomes[0].response.is_ok());
    }

    fn auth<T>(&self, ask: impl FnOnce(&AuthStore) -> T) -> T {
        ask(self.machine.read_handle().view().auth())
    }
}

/// Issues a token to a user; `index` is the log index of the login.
fn log_in(tokens: &SimpleTokens, user: &str, index: u64, now: Instant) -> String {
    let token = NewToken::generate();
    let login = Login {
        user: user.to_owned(),
        token_digest: token.digest(),
        ..Login::default()
    };
    tokens.record_login_at(index, &login, now);
    token.with_index(index)
}

#[test]
fn a_token_lives_as_long_as_it_is_used() {
    let (users, tokens, start) = (Users::new(), SimpleTokens::new(TTL), Instant::now());
    let token = log_in(&tokens, "ann", 10, start);
    let user = |after: u64| {
        let now = start + Duration::from_secs(after);
        users
            .auth(|auth| tokens.user_at(&token, auth, now))
            .is_some()
    };
    assert!(user(299) && user(598));
    assert!(!user(898) && !user(898));
    assert!(tokens.known.lock().by_user.is_empty());
}

#[test]
fn malformed_or_guessed_tokens_are_rejected() {
    let (users, tokens, now) = (Users::new(), SimpleTokens::new(TTL), Instant::now());
    let token = log_in(&tokens, "ann", 10, now);
    let user = |token: &str| users.auth(|auth| tokens.user_at(token, auth, now));
    assert_eq!(user(&token).as_deref(), Some("ann"));
    let letters = &token[..LETTERS_COUNT];
    let guessed = NewToken::generate().with_index(10);
    for wrong in [
        "",
        ".",
        "10",
        letters,
        &format!("{letters}.11"),
        &format!("{letters}.010"),
        &format!("{letters}.+10"),
        &format!("{letters}.10."),
        &guessed,
        &format!(".{letters}.10"),
        &format!("{letters}.99999999999999999999"),
        "ääääääää.10",
    ] {
        assert_eq!(user(wrong), None, "{wrong}");
    }
}

#[test]
fn deleting_the_user_or_reenabling_auth_invalidates_tokens() {
    let (mut users, tokens, now) = (Users::new(), SimpleTokens::new(TTL), Instant::now());
    users.index = 20;
    let [ann, root] = [("ann", 10), ("root", 11)].map(|(user, at)| log_in(&tokens, user, at, now));
    let is_known = |users: &Users, token: &str| {
        users
            .auth(|auth| tokens.user_at(token, auth, now))
            .is_some()
    };
    assert!(is_known(&users, &ann) && is_known(&users, &root));
    users.change(Change::UserDelete(
        sternpost_proto::etcdserverpb::AuthUserDeleteRequest {
            name: "ann".to_owned(),
        },
    ));
    assert!(!is_known(&users, &ann));
    // A new user with the same name.
    users.change(Change::UserAdd(UserAdd {
        name: "ann".to_owned(),
        ..Default::default()
    }));
    assert!(!is_known(&users, &ann) && is_known(&users, &root));
    users.change(Change::Enabled(false));
    users.change(Change::Enabled(true));
    assert!(!is_known(&users, &root));
}

#[test]
fn a_full_table_evicts_the_least_recently_used_tokens_of_the_largest_user() {
    let (users, tokens, now) = (Users::new(), SimpleTokens::new(TTL), Instant::now());
    let at = |index| now + Duration::from_micros(index);
    let [root, used, unused] = [("root", 10), ("ann", 11), ("ann", 12)]
        .map(|(user, index)| log_in(&tokens, user, index, at(index)));
    let is_valid =
        |token: &str, index| users.auth(|auth| tokens.user_at(token, auth, at(index)).is_some());
    let login = Login {
        user: "ann".to_owned(),
        ..Default::default()
    };
    let record = |index| tokens.record_login_at(index, &login, at(index));
    let last = TOKENS_MAX as u64 + 10;
    (13..last).for_each(record);
    assert!(is_valid(&used, last));
    record(last);
    assert!(is_valid(&root, last) && is_valid(&used, last) && !is_valid(&unused, last));
    let known = tokens.known.lock();
    assert!((100_000..TOKENS_MAX).contains(&known.tokens.len()));
    let by_user: usize = known.by_user.values().map(BTreeSet::len).sum();
    assert_eq!(by_user, known.tokens.len());
}

#[test]
fn a_token_is_valid_once_its_login_is_recorded() {
    let (users, tokens) = (Users::new(), Tokens::Simple(SimpleTokens::new(TTL)));
    let token = NewToken::generate();
    let verify = || users.auth(|auth| tokens.login(&token.with_index(10), auth));
    assert_eq!(verify(), Err(AuthError::InvalidToken));
    let login = Login {
        user: "ann".to_owned(),
        token_digest: token.digest(),
        ..Login::default()
    };
    tokens.record_login(10, &login);
    let verified = verify().unwrap();
    assert_eq!(&*verified.user, "ann");
    assert_eq!(verified.revision, users.auth(AuthStore::revision));
}

/// Removing expired tokens scans the whole table while holding the lock, so most logins must skip
/// that step.
#[test]
fn logins_remove_expired_tokens_at_most_16_times_per_ttl() {
    let (tokens, start) = (SimpleTokens::new(TTL), Instant::now());
    let known = |index: u64| tokens.known.lock().tokens.contains_key(&index);
    log_in(&tokens, "ann", 10, start);
    let swept = start + TTL - Duration::from_secs(1);
    log_in(&tokens, "root", 11, swept);
    assert!(known(10), "the token has not expired yet");
    log_in(&tokens, "root", 12, start + TTL);
    assert!(known(10), "the next sweep is not due yet");
    log_in(&tokens, "root", 13, swept + TTL / 16);
    assert_eq!([10, 11, 12, 13].map(known), [false, true, true, true]);
    assert!(!tokens.known.lock().by_user.contains_key("ann"));
}

#[test]
fn a_token_of_etcd_names_the_index_before_its_login() {
    let (users, tokens) = (Users::new(), Tokens::Simple(SimpleTokens::new(TTL)));
    let login = Login {
        user: "ann".to_owned(),
        etcd_letters: "abcdefghijklmnop".to_owned(),
        ..Login::default()
    };
    // The login is the first entry after authentication was enabled.
    tokens.record_login(5, &login);
    let is_valid = |token| users.auth(|auth| tokens.login(token, auth)).is_ok();
    assert!(is_valid("abcdefghijklmnop.4"));
    assert!(!is_valid("abcdefghijklmnop.5") && !is_valid("Abcdefghijklmnop.4"));
}

#[test]
fn the_next_login_makes_the_table_fit_a_lower_limit() {
    let (tokens, now) = (SimpleTokens::new(TTL), Instant::now());
    (0..5000).for_each(|index| drop(log_in(&tokens, "ann", index, now)));
    tokens.limit(100_000);
    for index in 5000..5100 {
        log_in(&tokens, "ann", index, now);
        assert!((90_000..=100_000).contains(&tokens.memory_bytes()));
    }
}
