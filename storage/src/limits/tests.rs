//! Random writes and changes of quotas, against a map of the current keys.

use crate::{
    EntryPayload, Rejection, Response,
    fixture::{Store, bytes, command, delete_op, put_op, put_request, success, version_is},
};
use proptest::prelude::*;
use std::{collections::BTreeMap, sync::Arc};
use sternpost_proto::{
    internal::{LimitChange, command::Verb},
    sternpostpb::{LimitRule, PrefixSize, limit_rule::Kind},
};

const KEYS: [&str; 6] = ["a", "a/1", "a/b/1", "a/b/2", "a0", "c/1"];
const PREFIXES: [&str; 3] = ["a/", "a/b/", "c/"];

#[derive(Clone, Debug)]
enum Step {
    Put(&'static str, usize),
    /// Deletes the keys from the first up to the second, and puts the second.
    Replace(&'static str, &'static str, usize),
    /// Measures all prefixes, for a later `Set`.
    Count,
    Set(LimitRule),
    Remove(LimitRule),
    Compact,
    Crash,
}

fn rule() -> impl Strategy<Value = LimitRule> {
    let limit = prop_oneof![
        (Just(Kind::QuotaKeys), 0..4u64),
        (Just(Kind::QuotaBytes), 0..3000u64)
    ];
    let fields = (prop::sample::select(&PREFIXES[..]), limit, 0..5);
    fields.prop_map(|(prefix, (kind, limit), chance)| LimitRule {
        kind: kind.into(),
        prefix: bytes(prefix),
        limit,
        only_warns: chance == 0,
        ..LimitRule::default()
    })
}

fn step() -> impl Strategy<Value = Step> {
    let (key, length) = (|| prop::sample::select(&KEYS[..]), || 0..1200usize);
    prop_oneof![
        12 => (key(), length()).prop_map(|(key, length)| Step::Put(key, length)),
        5 => (key(), key(), length()).prop_map(|(from, to, length)| Step::Replace(from, to, length)),
        3 => Just(Step::Count),
        4 => rule().prop_map(Step::Set),
        2 => rule().prop_map(Step::Remove),
        1 => Just(Step::Compact),
        1 => Just(Step::Crash),
    ]
}

type Keys = BTreeMap<&'static str, usize>;

fn size(keys: &Keys, prefix: &[u8]) -> PrefixSize {
    let inside = keys
        .iter()
        .filter(|(key, _)| key.as_bytes().starts_with(prefix));
    PrefixSize {
        prefix: prefix.to_vec().into(),
        keys: inside.clone().count() as u64,
        bytes: inside.map(|(key, value)| (key.len() + value) as u64).sum(),
    }
}

/// Runs a write that would turn `keys` into `after`.
fn write(store: &mut Store, verb: Verb, keys: &mut Keys, after: Keys) {
    let used = |keys: &Keys, rule: &LimitRule| match rule.kind() {
        Kind::QuotaKeys => size(keys, &rule.prefix).keys,
        _ => size(keys, &rule.prefix).bytes,
    };
    let view = store.view();
    let mut enforced = view.limits().rules().iter().filter(|it| !it.only_warns);
    let expected = enforced.find(|it| used(&after, it) > it.limit.max(used(keys, it)));
    match store.run(verb).response.unwrap() {
        Response::OverQuota(rule) => {
            assert_eq!(Some(&rule), expected);
            assert_eq!(store.view().state_digest(), view.state_digest());
        }
        _ => {
            assert_eq!(expected, None);
            *keys = after;
        }
    }
}

fn run(steps: Vec<Step>) {
    let (mut store, mut keys) = (Store::rocks(), Keys::new());
    let mut counted = LimitChange::default();
    for step in [Step::Count].into_iter().chain(steps) {
        let mut after = keys.clone();
        match step {
            Step::Put(key, length) => {
                after.insert(key, length);
                let put = put_request(key, &"v".repeat(length), 0);
                write(&mut store, Verb::Put(put), &mut keys, after);
            }
            Step::Replace(from, to, length) => {
                after.retain(|key, _| !(from..to).contains(key));
                after.insert(to, length);
                let txn = success(vec![put_op(to, &"v".repeat(length)), delete_op(from, to)]);
                write(&mut store, Verb::Txn(txn), &mut keys, after);
            }
            Step::Count => {
                let view = store.view();
                counted.counted = PREFIXES
                    .map(|it| view.prefix_size(&bytes(it)).unwrap())
                    .into();
                counted.counted_revision = view.revision();
            }
            Step::Set(rule) => {
                let change = LimitChange {
                    set: vec![rule.clone()],
                    ..counted.clone()
                };
                match store.run(Verb::Limits(change)).response {
                    Ok(_) => assert!(store.view().limits().rules().contains(&rule)),
                    Err(rejection) => {
                        assert_eq!(rejection, Rejection::Compacted);
                        assert!(counted.counted_revision < store.view().compact_revision());
                    }
                }
            }
            Step::Remove(rule) => {
                let change = LimitChange {
                    removed: vec![rule],
                    ..LimitChange::default()
                };
                store.run(Verb::Limits(change)).response.unwrap();
            }
            Step::Compact => {
                let _ = store.compact(store.view().revision());
                store.run_compaction();
            }
            Step::Crash => {
                store.machine.flusher().flush().unwrap();
                let before = store.view().limits().rules().to_vec();
                store = store.crash();
                assert_eq!(store.view().limits().rules(), before);
            }
        }
        for stored in store.view().limits().sizes() {
            assert_eq!(*stored, size(&keys, &stored.prefix));
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 24,
        rng_seed: prop::test_runner::RngSeed::Fixed(1),
        ..ProptestConfig::default()
    })]

    #[test]
    fn sizes_and_refusals_equal_the_model(steps in prop::collection::vec(step(), 60)) {
        run(steps);
    }
}

#[test]
fn expired_rules_are_dropped_and_the_number_of_rules_is_bounded() {
    let mut store = Store::memory();
    let mut set = |numbers: std::ops::Range<usize>, unix_millis| {
        let rule = |number: usize| LimitRule {
            prefix: bytes(&number.to_string()),
            expires_unix_millis: unix_millis + 10,
            ..LimitRule::default()
        };
        let change = LimitChange {
            set: numbers.map(rule).collect(),
            unix_millis,
            ..LimitChange::default()
        };
        let applied = store.run(Verb::Limits(change));
        applied
            .response
            .map(|_| store.view().limits().rules().len())
    };
    assert_eq!(set(0..256, 100), Ok(256));
    assert_eq!(set(256..257, 109), Err(Rejection::TooManyRules));
    assert_eq!(set(256..257, 110), Ok(1));
}

fn store_at(level: u32) -> Store {
    let (mut store, mut raise) = (
        Store::memory(),
        command(Verb::Limits(LimitChange::default())),
    );
    raise.header.as_mut().unwrap().feature_level = level;
    let entry = store.next(EntryPayload::Command(Arc::new(raise)));
    store.apply(entry);
    store
}

/// A store whose prefix `a/` has the key `a/1` with a value of this length, and then gets a quota.
fn store_with_quota(level: u32, length: usize, limit: u64) -> Store {
    let mut store = store_at(level);
    let quota = LimitRule {
        kind: Kind::QuotaBytes.into(),
        prefix: bytes("a/"),
        limit,
        // A client's value has no effect.
        initial_excess_bytes: 1 << 40,
        ..LimitRule::default()
    };
    let change = LimitChange {
        counted_revision: store.put("a/1", &"v".repeat(length)),
        counted: vec![store.view().prefix_size(&quota.prefix).unwrap()],
        set: vec![quota],
        ..LimitChange::default()
    };
    store.run(Verb::Limits(change)).response.unwrap();
    store
}

/// Grows `a/1` by conditional updates of `step` bytes, at most 40 times. Returns how many have passed.
fn grow(store: &mut Store, step: usize) -> usize {
    let passes = |_: &usize| {
        let length = store.view().limits().sizes()[0].bytes as usize - "a/1".len();
        let mut txn = success(vec![put_op("a/1", &"v".repeat(length + step))]);
        txn.compare.push(version_is("missing", 0));
        matches!(store.run(Verb::Txn(txn)).response, Ok(Response::Txn(_)))
    };
    (0..40).take_while(passes).count()
}

#[test]
fn conditional_updates_end_within_a_margin_from_level_four_on() {
    for (length, limit, bound) in [
        (0, 100_000, 165_536),
        (999_997, 1_000_000, 1_250_000),
        (999_997, 1000, 1_250_000),
    ] {
        let mut store = store_with_quota(4, length, limit);
        // Other changes of the rules don't move the margin, and each size leaves room for smaller ones.
        for step in [16_384, 4000, 1000, 200] {
            assert!((1..40).contains(&grow(&mut store, step)), "{limit} {step}");
            let change = Verb::Limits(LimitChange::default());
            store.run(change).response.unwrap();
        }
        let size = store.view().limits().sizes()[0].bytes;
        assert!((bound - 1000..bound).contains(&size), "{limit}: {size}");

        let mut earlier = store_with_quota(3, length, limit);
        assert_eq!(earlier.view().limits().rules()[0].initial_excess_bytes, 0);
        assert_eq!(grow(&mut earlier, 16_384), 40);
    }
}

#[test]
fn a_small_conditional_update_passes_a_full_quota_from_level_three_on() {
    for level in [2, 3, 4] {
        let mut store = store_with_quota(level, 0, 0);
        for (keys, length, is_conditional, expected) in [
            (&["a/1"][..], 1, false, false),
            (&["a/1", "a/new"], 1, true, false),
            (&["a/1"], 16_385, true, false),
            (&["a/1", "b/new"], 16_384, true, level >= 3),
        ] {
            let mut txn = success(
                keys.iter()
                    .map(|key| put_op(key, &"v".repeat(length)))
                    .collect(),
            );
            txn.compare
                .extend(is_conditional.then(|| version_is("a/1", 1)));
            let response = store.run(Verb::Txn(txn)).response.unwrap();
            assert_eq!(
                matches!(response, Response::Txn(_)),
                expected,
                "{level} {keys:?} {length}"
            );
        }
    }
}

#[test]
fn warnings_and_temporary_rules_leave_the_permanent_one_from_level_three_on() {
    let rule = |limit, only_warns, expires_unix_millis| LimitRule {
        limit,
        only_warns,
        expires_unix_millis,
        ..LimitRule::default()
    };
    for (level, all, rest) in [(2, vec![4], vec![]), (3, vec![1, 4, 2], vec![1, 4])] {
        let mut store = store_at(level);
        let mut change = |set, removed| {
            let change = LimitChange {
                set,
                removed,
                ..LimitChange::default()
            };
            store.run(Verb::Limits(change)).response.unwrap();
            Vec::from_iter(store.view().limits().rules().iter().map(|it| it.limit))
        };
        let set = vec![
            rule(1, false, 0),
            rule(2, true, 0),
            rule(3, false, 8),
            rule(4, false, 9),
        ];
        assert_eq!(change(set, vec![]), all);
        assert_eq!(change(vec![], vec![rule(2, true, 0)]), rest);
    }
}
