//! Logging for the commands that change files. The log goes to stderr and has the same columns as
//! etcdutl's log. Scripts wait for some of its lines, such as `finished defragmenting directory`.

use super::failure::Failure;
use sternpost_config::{Config, LogFormat};
use sternpost_process::logging;

/// Starts logging. Read-only commands don't log.
pub fn start() -> Result<(), Failure> {
    let config = Config {
        log_outputs: vec!["stderr".to_owned()],
        log_format: LogFormat::Console,
        ..Config::default()
    };
    logging::start(&config).map_err(|error| Failure::Work(format!("can't log to stderr: {error}")))
}
