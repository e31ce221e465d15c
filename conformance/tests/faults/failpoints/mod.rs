//! Injects crashes, delays and errors at every failpoint. No acknowledged write may be lost, and
//! the members must continue to serve.

mod build;
mod cluster;
mod corruption;
mod feature_level;
mod single_member;

/// A delay that is too short to trigger client timeouts or elections.
const SHORT_DELAY: &str = "3*sleep(\"150ms\")";

/// Asserts that a process has exited at `point`, and for no other reason.
fn assert_ended_at(point: &str, (status, line): (std::process::ExitStatus, String)) {
    println!("{point}: {status}: {line}");
    assert_eq!(status.code(), Some(1), "{point}: {line}");
    let says = line.contains("a failpoint ends this process") && line.contains(point);
    assert!(says, "{point}: ended for another reason: {line}");
}
