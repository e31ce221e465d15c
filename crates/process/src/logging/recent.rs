//! The last lines of the log, for support bundles.

use parking_lot::Mutex;
use std::collections::VecDeque;

/// The size of the buffer, which holds about 200 lines.
const BYTES_MAX: usize = 48 << 10;

static LINES: Mutex<VecDeque<u8>> = Mutex::new(VecDeque::new());

pub(super) fn keep(line: &str) {
    if line.len() > BYTES_MAX / 4 {
        return;
    }
    let mut lines = LINES.lock();
    while lines.len() + line.len() > BYTES_MAX {
        while lines.pop_front().is_some_and(|byte| byte != b'\n') {}
    }
    lines.extend(line.as_bytes());
}

/// Returns the last lines of the log, except for `debug` lines.
pub fn recent_lines() -> String {
    String::from_utf8_lossy(LINES.lock().make_contiguous()).into_owned()
}
