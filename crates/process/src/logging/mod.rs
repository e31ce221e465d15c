//! Logging in etcd's format: one JSON object per line (`level`, `ts`, `caller`, `msg`, then the
//! fields), or tab-separated columns with `--log-format=console`.
//!
//! The code logs with the macros of `tracing`. A list is passed as `?list` and printed as a JSON
//! list:
//!
//! ```text
//! tracing::info!(size = 3, urls = ?urls, "found all peers");
//! {"level":"info","ts":"2026-01-31T12:00:00.000000Z","caller":"discovery/registry.rs:85",
//!  "msg":"found all peers","size":3,"urls":["http://10.0.0.1:2380"]}
//! ```
//!
//! Passwords in URLs and flags are removed from every line (`redact`).

mod journal;
pub mod notify;
mod plain;
mod recent;
mod redact;
mod rotate;
mod rotating_file;

use chrono::{DateTime, SecondsFormat, Utc};
use journal::Journal;
use parking_lot::Mutex;
pub use plain::start_plain;
pub use recent::recent_lines;
pub use redact::{arguments, redact_address, redact_text};
use rotate::Rotated;
pub use rotating_file::RotatingFile;
use serde_json::Value;
use std::{
    fmt::{self, Write as _},
    fs::OpenOptions,
    io::{self, Write},
    path::Path,
    sync::{Arc, OnceLock},
    time::SystemTime,
};
use sternpost_config::{Config, LogFormat, LogLevel, Rotation};
use tracing::{
    Event, Level, Metadata, Subscriber,
    field::{Field, Visit},
    level_filters::LevelFilter,
};
use tracing_subscriber::{Layer, Registry, layer::Context, prelude::*, reload};

/// The `tracing` target for the final message of a failing process. The message is printed at level
/// `fatal`, and nothing is logged after it.
pub const FATAL: &str = "sternpost::fatal";

/// The handle that changes the log level while the process runs.
static LOG: OnceLock<reload::Handle<LineLayer, Registry>> = OnceLock::new();

/// Starts logging for the whole process. Fails if a log file can't be opened.
pub fn start(config: &Config) -> io::Result<()> {
    let rotation = config.rotation().ok().flatten();
    let (lines, handle) = reload::Layer::new(LineLayer {
        format: config.log_format,
        max_level: filter(config.log_level),
        fatal_only: is_fatal_only(config.log_level),
        consensus_stops: false,
        outputs: Arc::new(Mutex::new(open(&config.log_outputs, rotation)?)),
    });
    // `start` may be called more than once: by tests, and by a process that has to log why it
    // refuses to start. Later calls keep the first subscriber.
    let subscriber = tracing_subscriber::registry().with(lines);
    if tracing::subscriber::set_global_default(subscriber).is_ok() {
        let _ = LOG.set(handle);
    }
    std::panic::set_hook(Box::new(|panic| {
        let at = panic
            .location()
            .map(ToString::to_string)
            .unwrap_or_default();
        let text = panic.payload_as_str().unwrap_or("panic");
        tracing::error!(at, "panic: {text}");
    }));
    Ok(())
}

/// Changes the log level of the running process.
pub fn change_level(level: LogLevel) {
    let change = |lines: &mut LineLayer| {
        (lines.max_level, lines.fatal_only) = (filter(level), is_fatal_only(level));
    };
    // This fails only if logging was never started.
    if LOG.get().is_some_and(|log| log.modify(change).is_ok()) {
        tracing::info!("log-level" = level.text(), "log level changed");
    }
}

/// Hides openraft's messages from now on, except at level `debug`. During a shutdown, openraft logs
/// an error for each call that is still in flight. The node reports real faults itself.
pub fn consensus_stops() {
    if let Some(log) = LOG.get() {
        // This fails only if the subscriber is gone, and then nothing is logged anyway.
        let _ = log.modify(|lines| lines.consensus_stops = true);
    }
}

fn is_fatal_only(level: LogLevel) -> bool {
    matches!(level, LogLevel::Fatal | LogLevel::Panic)
}

fn filter(level: LogLevel) -> LevelFilter {
    match level {
        LogLevel::Debug => LevelFilter::DEBUG,
        LogLevel::Info => LevelFilter::INFO,
        LogLevel::Warn => LevelFilter::WARN,
        LogLevel::Error | LogLevel::Panic | LogLevel::Fatal => LevelFilter::ERROR,
    }
}

type Stream = Box<dyn Write + Send>;

/// An output of the log.
enum Output {
    Stream(Stream),
    Journal(Journal),
}

impl Output {
    /// Opens an output. The rules for rotation apply to files only.
    fn open(name: &str, rotation: Option<Rotation>) -> io::Result<Self> {
        let opened: io::Result<Stream> = match (name, rotation) {
            ("systemd/journal", _) => return Journal::open().map(Self::Journal),
            ("default" | "stderr", _) => Ok(Box::new(io::stderr())),
            ("stdout", _) => Ok(Box::new(io::stdout())),
            (file, Some(rules)) => {
                let rotated = Rotated::open(Path::new(file), rules);
                rotated.map(|file| Box::new(file) as Stream)
            }
            (file, None) => {
                let mut options = OpenOptions::new();
                let opened = options.create(true).append(true).open(file);
                opened.map(|file| Box::new(file) as Stream)
            }
        };
        let opened =
            opened.map_err(|error| io::Error::new(error.kind(), format!("{name}: {error}")));
        opened.map(Self::Stream)
    }

    /// Writes a line. Errors are ignored: a full disk must not stop the server.
    fn put(&mut self, level: &str, caller: &str, line: &str) {
        let _ = match self {
            Self::Stream(stream) => stream.write_all(line.as_bytes()),
            Self::Journal(journal) => journal
                .send(level, caller, line)
                .or_else(|_| io::stderr().write_all(line.as_bytes())),
        };
    }
}

fn open(names: &[String], rotation: Option<Rotation>) -> io::Result<Vec<Output>> {
    let outputs = names.iter().map(|name| Output::open(name, rotation));
    outputs.collect()
}

/// Formats events and writes them to all outputs.
struct LineLayer {
    format: LogFormat,
    max_level: LevelFilter,
    fatal_only: bool,
    /// See [`consensus_stops`].
    consensus_stops: bool,
    outputs: Arc<Mutex<Vec<Output>>>,
}

impl<S: Subscriber> Layer<S> for LineLayer {
    fn enabled(&self, metadata: &Metadata<'_>, _: Context<'_, S>) -> bool {
        if metadata.target() == FATAL {
            return true;
        }
        // The info messages of libraries don't help an operator, so they need the level `debug`. Their
        // debug messages describe each timer tick and frame, and would bury all others.
        let max_level = if metadata.target().starts_with("sternpost") {
            self.max_level
        } else if self.max_level == LevelFilter::DEBUG {
            LevelFilter::INFO
        } else if metadata.target().starts_with("openraft") {
            // openraft warns about every failed call to a peer, so let only its errors through.
            // Sternpost itself logs a lost peer once.
            if self.consensus_stops {
                LevelFilter::OFF
            } else {
                self.max_level.min(LevelFilter::ERROR)
            }
        } else {
            self.max_level.min(LevelFilter::WARN)
        };
        !self.fatal_only && metadata.is_event() && *metadata.level() <= max_level
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(self.max_level)
    }

    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let mut fields = Fields::default();
        event.record(&mut fields);
        let metadata = event.metadata();
        let fatal = metadata.target() == FATAL;
        let level = if fatal {
            "fatal"
        } else {
            name(*metadata.level())
        };
        let caller = caller(
            metadata.file().unwrap_or_default(),
            metadata.line().unwrap_or(0),
        );
        let line = line(
            self.format,
            level,
            &timestamp(SystemTime::now()),
            &caller,
            &fields,
        );
        if *metadata.level() <= Level::INFO {
            recent::keep(&line);
        }
        let mut outputs = self.outputs.lock();
        for output in outputs.iter_mut() {
            output.put(level, &caller, &line);
        }
        if fatal {
            // Log nothing after the fatal line. Later errors from other threads are consequences of
            // the exit, not its cause.
            outputs.clear();
        }
    }
}

fn name(level: Level) -> &'static str {
    match level {
        Level::ERROR => "error",
        Level::WARN => "warn",
        Level::INFO => "info",
        Level::DEBUG | Level::TRACE => "debug",
    }
}

/// The source location: crate or folder, file and line, as in `server/main.rs:12`.
fn caller(file: &str, line: u32) -> String {
    let mut parts: Vec<&str> = file.split('/').filter(|part| *part != "src").collect();
    let keep = parts.split_off(parts.len().saturating_sub(2));
    format!("{}:{line}", keep.join("/"))
}

fn line(format: LogFormat, level: &str, ts: &str, caller: &str, fields: &Fields) -> String {
    let mut line = String::with_capacity(256);
    let quoted = |text: &str| Value::from(text).to_string();
    match format {
        LogFormat::Json => {
            let _ = write!(
                line,
                "{{\"level\":\"{level}\",\"ts\":\"{ts}\",\"caller\":{},\"msg\":{}",
                quoted(caller),
                quoted(&fields.message)
            );
            for (name, value) in &fields.rest {
                let _ = write!(line, ",{}:{value}", quoted(name));
            }
            line.push('}');
        }
        LogFormat::Console => {
            let _ = write!(line, "{ts}\t{level}\t{caller}\t{}", fields.message);
            for (at, (name, value)) in fields.rest.iter().enumerate() {
                let _ = write!(
                    line,
                    "{}{}: {value}",
                    if at == 0 { "\t{" } else { ", " },
                    quoted(name)
                );
            }
            if !fields.rest.is_empty() {
                line.push('}');
            }
        }
    }
    line.push('\n');
    line
}

#[derive(Default)]
struct Fields {
    message: String,
    rest: Vec<(&'static str, Value)>,
}

impl Fields {
    fn add(&mut self, field: &Field, value: Value) {
        let value = redact::redact_value(value);
        if field.name() != "message" {
            self.rest.push((field.name(), value));
        } else if let Value::String(text) = value {
            self.message = text;
        }
    }
}

impl Visit for Fields {
    fn record_str(&mut self, field: &Field, value: &str) {
        self.add(field, value.into());
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        self.add(field, value.into());
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.add(field, value.into());
    }

    fn record_f64(&mut self, field: &Field, value: f64) {
        self.add(field, value.into());
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.add(field, value.into());
    }

    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        let text = format!("{value:?}");
        let list = text
            .starts_with('[')
            .then(|| serde_json::from_str::<Value>(&text).ok())
            .flatten();
        self.add(field, list.unwrap_or(Value::String(text)));
    }
}

/// A time in RFC 3339 format, in UTC with microseconds, as in etcd's log.
pub fn timestamp(now: SystemTime) -> String {
    DateTime::<Utc>::from(now).to_rfc3339_opts(SecondsFormat::Micros, true)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::{Duration, UNIX_EPOCH};

    #[derive(Clone, Default)]
    struct Sink(Arc<Mutex<Vec<u8>>>);

    impl Write for Sink {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().extend_from_slice(bytes);
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    fn logged(format: LogFormat, level: LogLevel, emit: impl FnOnce()) -> String {
        let sink = Sink::default();
        let lines = LineLayer {
            format,
            max_level: filter(level),
            fatal_only: level == LogLevel::Fatal,
            consensus_stops: false,
            outputs: Arc::new(Mutex::new(vec![Output::Stream(Box::new(sink.clone()))])),
        };
        tracing::subscriber::with_default(tracing_subscriber::registry().with(lines), emit);
        let bytes = sink.0.lock().clone();
        String::from_utf8(bytes).unwrap()
    }

    #[test]
    fn a_line_has_etcd_s_shape() {
        let line = logged(LogFormat::Json, LogLevel::Info, || {
            let urls = ["http://127.0.0.1:2379"];
            tracing::info!("listen-client-urls" = ?urls, "max-wals" = 5, ready = true, name = "m\"1", "ready to serve client requests");
        });
        let value: Value = serde_json::from_str(&line).unwrap();
        assert!(
            line.starts_with("{\"level\":\"info\",\"ts\":\"2") && line.ends_with("}\n"),
            "{line}"
        );
        assert_eq!(value["msg"], "ready to serve client requests");
        assert_eq!(value["listen-client-urls"][0], "http://127.0.0.1:2379");
        assert_eq!(
            (&value["max-wals"], &value["ready"], &value["name"]),
            (&5.into(), &true.into(), &"m\"1".into())
        );
        let caller = value["caller"].as_str().unwrap();
        assert!(caller.starts_with("logging/mod.rs:"), "{caller}");
    }

    /// Operators read the last line to find out why a process has ended. Other threads may log
    /// errors microseconds after the fatal line, but that line must stay the last one.
    #[test]
    fn levels_are_filtered_and_fatal_is_always_logged_last() {
        let emit = || {
            tracing::debug!("quiet");
            tracing::warn!("loud");
            tracing::error!(target: FATAL, error = "disk", "last words");
            tracing::error!("too late");
        };
        let all = logged(LogFormat::Json, LogLevel::Debug, emit);
        assert!(all.trim_end().ends_with("\"error\":\"disk\"}"), "{all}");
        assert!(!logged(LogFormat::Json, LogLevel::Info, emit).contains("quiet"));
        assert!(logged(LogFormat::Json, LogLevel::Debug, emit).contains("quiet"));
        let fatal = logged(LogFormat::Json, LogLevel::Fatal, emit);
        assert!(
            fatal.starts_with("{\"level\":\"fatal\"") && !fatal.contains("loud"),
            "{fatal}"
        );
    }

    #[test]
    fn the_debug_level_adds_only_the_info_messages_of_libraries() {
        let emit = || {
            tracing::debug!(target: "openraft::core", "tick");
            tracing::debug!(target: "h2::codec", "frame");
            tracing::info!(target: "openraft::core", "vote");
        };
        assert_eq!(logged(LogFormat::Json, LogLevel::Info, emit), "");
        let text = logged(LogFormat::Json, LogLevel::Debug, emit);
        assert!(text.lines().count() == 1 && text.contains("vote"), "{text}");
    }

    #[test]
    fn console_lines_are_columns() {
        let line = logged(LogFormat::Console, LogLevel::Info, || {
            tracing::warn!(a = 1, b = "x", "careful")
        });
        let columns: Vec<&str> = line.trim_end().split('\t').collect();
        assert_eq!(
            (columns[1], columns[3], columns[4]),
            ("warn", "careful", "{\"a\": 1, \"b\": \"x\"}")
        );
    }

    #[test]
    fn times_are_utc_to_the_microsecond() {
        let at = |seconds, nanos| timestamp(UNIX_EPOCH + Duration::new(seconds, nanos));
        assert_eq!(at(0, 0), "1970-01-01T00:00:00.000000Z");
        assert_eq!(at(951_827_696, 5_000), "2000-02-29T12:34:56.000005Z");
        assert_eq!(
            at(1_795_265_835, 787_804_999),
            "2026-11-21T12:57:15.787804Z"
        );
    }

    #[test]
    fn errors_of_openraft_are_hidden_during_a_shutdown() {
        let sink = Sink::default();
        let (lines, handle) = reload::Layer::new(LineLayer {
            format: LogFormat::Json,
            max_level: LevelFilter::INFO,
            fatal_only: false,
            consensus_stops: false,
            outputs: Arc::new(Mutex::new(vec![Output::Stream(Box::new(sink.clone()))])),
        });
        tracing::subscriber::with_default(tracing_subscriber::registry().with(lines), || {
            for stops in [false, true] {
                handle
                    .modify(|lines| lines.consensus_stops = stops)
                    .unwrap();
                tracing::error!(target: "openraft::raft", "raft stopped");
                tracing::error!("disk failed");
            }
        });
        let text = String::from_utf8(sink.0.lock().clone()).unwrap();
        let counts = ["raft stopped", "disk failed"].map(|it| text.matches(it).count());
        assert_eq!(counts, [1, 2], "{text}");
    }
}
