//! Profiles the test process.

use super::*;
use std::{
    hint::black_box,
    panic,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
};

/// Spends its time in the allocator and the unwinder, where a careless signal handler deadlocks.
#[inline(never)]
fn allocate_and_unwind(stop: &AtomicBool) {
    while !stop.load(Relaxed) {
        let payload = Box::new(black_box(vec![1u8; 100_000]));
        assert!(panic::catch_unwind(|| panic::resume_unwind(payload)).is_err());
    }
}

#[test]
fn samples_in_libraries_are_attributed_to_their_caller_and_thread() {
    static STOP: AtomicBool = AtomicBool::new(false);
    let busy = thread::Builder::new().name("busy".to_owned());
    let busy = busy.spawn(|| allocate_and_unwind(&STOP)).unwrap();
    let profile = record(|elapsed, stacks| {
        assert!(elapsed < Duration::from_secs(120), "too few samples");
        assert!(matches!(record(|_, _| true), Err(ProfileError::InUse)));
        stacks
            .periods
            .keys()
            .filter(|(thread, _)| thread == "busy")
            .count()
            >= 30
    });
    STOP.store(true, Relaxed);
    busy.join().unwrap();

    let profile = profile.unwrap();
    let text = |index: u64| profile.strings[index as usize].as_str();
    let function = |location: &u64| {
        let line = profile.locations[*location as usize - 1].line.as_ref()?;
        Some(text(profile.functions[line.function_id as usize - 1].name))
    };
    let mut attributed = 0;
    for sample in &profile.samples {
        let mut names = sample.location_ids.iter().filter_map(function);
        if names.any(|name| name.ends_with("::tests::allocate_and_unwind")) {
            assert_eq!(text(sample.label.as_ref().unwrap().text), "busy");
            attributed += 1;
        }
    }
    assert!(attributed >= 20, "{attributed} of 30 stacks");
    assert!(record(|_, _| true).is_ok(), "the profiler is free again");
}
