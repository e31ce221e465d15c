//! The types of flag values. Each type implements [`Format`], which parses the text of a flag,
//! variable or config key. Where etcd uses Go's flag package, the parser follows that package's
//! rules.

use super::urls::Url;
use std::{marker::PhantomData, path::PathBuf, time::Duration};

/// A type of flag value: how it is written, and what it is parsed into.
pub trait Format {
    /// The parsed value.
    type Value;
    /// The placeholder for the value in `--help`.
    const PLACEHOLDER: &'static str;
    /// The format of the value in a config file.
    const IN_FILE: FileFormat = FileFormat::Plain;
    /// Whether etcd detects an invalid value only after parsing the command line. Such a value
    /// causes one log line and exit code 1, instead of the usage text and exit code 2.
    const CHECKED_LATE: bool = false;
    /// Parses a value.
    fn parse(text: &str) -> Result<Self::Value, ValueError>;
}

/// The format of a value in a config file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileFormat {
    /// The same text as on the command line.
    Plain,
    /// A whole number, with or without an exponent.
    Number,
    /// A boolean, including YAML's alternative spellings such as `yes` and `off`.
    Switch,
    /// A duration with a unit, or a whole number of nanoseconds.
    Nanoseconds {
        /// A smaller number needs a unit.
        min: i64,
    },
}

/// Why the value of a flag is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ValueError {
    /// The text is not a number, a boolean or a duration. The message is Go's, and has no details.
    #[error("parse error")]
    Syntax,
    /// Any other reason, in etcd's words.
    #[error("{0}")]
    Invalid(String),
}

impl From<String> for ValueError {
    fn from(why: String) -> Self {
        Self::Invalid(why)
    }
}

impl From<&str> for ValueError {
    fn from(why: &str) -> Self {
        Self::Invalid(why.to_owned())
    }
}

/// Any text.
pub struct Text;
impl Format for Text {
    type Value = String;
    const PLACEHOLDER: &'static str = "text";
    fn parse(text: &str) -> Result<String, ValueError> {
        Ok(text.to_owned())
    }
}

/// A file or directory; empty for none.
pub struct Path;
impl Format for Path {
    type Value = PathBuf;
    const PLACEHOLDER: &'static str = "path";
    fn parse(text: &str) -> Result<PathBuf, ValueError> {
        Ok(PathBuf::from(text))
    }
}

/// A boolean, as accepted by Go's `strconv.ParseBool`.
pub struct Bool;
impl Format for Bool {
    type Value = bool;
    const PLACEHOLDER: &'static str = "true|false";
    const IN_FILE: FileFormat = FileFormat::Switch;
    fn parse(text: &str) -> Result<bool, ValueError> {
        match text {
            "1" | "t" | "T" | "true" | "TRUE" | "True" => Ok(true),
            "0" | "f" | "F" | "false" | "FALSE" | "False" => Ok(false),
            _ => Err(ValueError::Syntax),
        }
    }
}

/// A value of the format `F`; empty for none.
pub struct Optional<F>(PhantomData<F>);
impl<F: Format> Format for Optional<F> {
    type Value = Option<F::Value>;
    const PLACEHOLDER: &'static str = F::PLACEHOLDER;
    const IN_FILE: FileFormat = F::IN_FILE;
    fn parse(text: &str) -> Result<Self::Value, ValueError> {
        (!text.is_empty()).then(|| F::parse(text)).transpose()
    }
}

/// A whole number, also in Go's `0x`, `0o`, `0b` and `1_000` spellings.
fn parse_integer(text: &str) -> Result<i128, ValueError> {
    let (sign, digits) = match text.strip_prefix('-') {
        Some(digits) => (-1, digits),
        None => (1, text.strip_prefix('+').unwrap_or(text)),
    };
    let lower = digits.to_ascii_lowercase();
    let (radix, body) = match lower.as_bytes() {
        [b'0', b'x', ..] => (16, &lower[2..]),
        [b'0', b'o', ..] => (8, &lower[2..]),
        [b'0', b'b', ..] => (2, &lower[2..]),
        [b'0', _, ..] => (8, &lower[1..]),
        _ => (10, lower.as_str()),
    };
    let body = body.replace('_', "");
    if body.starts_with(['+', '-']) {
        return Err(ValueError::Syntax);
    }
    i128::from_str_radix(&body, radix)
        .map(|number| sign * number)
        .map_err(|_| ValueError::Syntax)
}

macro_rules! number {
    ($(#[$doc:meta])* $name:ident => $type:ty) => {
        $(#[$doc])*
        pub struct $name;
        impl Format for $name {
            type Value = $type;
            const PLACEHOLDER: &'static str = "number";
            const IN_FILE: FileFormat = FileFormat::Number;
            fn parse(text: &str) -> Result<$type, ValueError> {
                let number = parse_integer(text)?;
                if number < 0 && <$type>::MIN == 0 {
                    return Err(ValueError::Syntax);
                }
                <$type>::try_from(number).map_err(|_| "value out of range".into())
            }
        }
    };
}
number!(
    /// A signed whole number.
    Int => i64
);
number!(
    /// An unsigned whole number.
    Uint => u64
);
number!(
    /// A whole number from 0 to 2^32-1.
    Uint32 => u32
);
number!(
    /// A count or a size in memory.
    Size => usize
);

/// A whole number of milliseconds.
pub struct Millis;
impl Format for Millis {
    type Value = Duration;
    const PLACEHOLDER: &'static str = "ms";
    const IN_FILE: FileFormat = FileFormat::Number;
    fn parse(text: &str) -> Result<Duration, ValueError> {
        Uint::parse(text).map(Duration::from_millis)
    }
}

/// A whole number of seconds.
pub struct Seconds;
impl Format for Seconds {
    type Value = Duration;
    const PLACEHOLDER: &'static str = "s";
    const IN_FILE: FileFormat = FileFormat::Number;
    fn parse(text: &str) -> Result<Duration, ValueError> {
        Uint::parse(text).map(Duration::from_secs)
    }
}

/// A duration as Go writes it: `300ms`, `1.5h`, `2h45m`.
pub struct GoDuration;
impl Format for GoDuration {
    type Value = Duration;
    const PLACEHOLDER: &'static str = "duration";
    const IN_FILE: FileFormat = FileFormat::Nanoseconds { min: i64::MIN };
    fn parse(text: &str) -> Result<Duration, ValueError> {
        duration(text)
    }
}

/// A duration above which a warning is logged. A negative duration becomes 1 ns, so that everything
/// is logged, as in etcd.
pub struct Threshold;
impl Format for Threshold {
    type Value = Duration;
    const PLACEHOLDER: &'static str = GoDuration::PLACEHOLDER;
    const IN_FILE: FileFormat = GoDuration::IN_FILE;
    fn parse(text: &str) -> Result<Duration, ValueError> {
        let threshold = duration(text)?;
        let below_zero = text.starts_with('-');
        Ok(if below_zero && threshold.is_zero() {
            Duration::from_nanos(1)
        } else {
            threshold
        })
    }
}

/// Parses Go's duration syntax. A negative duration becomes zero, because in etcd it always means
/// "off" or "at once".
pub fn duration(text: &str) -> Result<Duration, ValueError> {
    if let Some(positive) = text.strip_prefix('-') {
        let is_signed_twice = positive.starts_with(['+', '-']);
        return match duration(positive) {
            Ok(_) if !is_signed_twice => Ok(Duration::ZERO),
            _ => Err(ValueError::Syntax),
        };
    }
    let mut rest = text.strip_prefix('+').unwrap_or(text);
    if rest == "0" {
        return Ok(Duration::ZERO);
    }
    if rest.is_empty() {
        return Err(ValueError::Syntax);
    }
    let mut nanos = 0.0_f64;
    while !rest.is_empty() {
        let digits = rest
            .find(|c: char| !c.is_ascii_digit() && c != '.')
            .unwrap_or(rest.len());
        let amount: f64 = rest[..digits].parse().map_err(|_| ValueError::Syntax)?;
        rest = &rest[digits..];
        let unit = rest
            .find(|c: char| c.is_ascii_digit() || c == '.')
            .unwrap_or(rest.len());
        nanos += amount
            * match &rest[..unit] {
                "ns" => 1.0,
                "us" | "µs" | "μs" => 1e3,
                "ms" => 1e6,
                "s" => 1e9,
                "m" => 60e9,
                "h" => 3600e9,
                _ => return Err(ValueError::Syntax),
            };
        rest = &rest[unit..];
    }
    // Go stores a duration as a signed 64-bit number of nanoseconds.
    if nanos >= i64::MAX as f64 {
        return Err("value out of range".into());
    }
    Ok(Duration::from_nanos(nanos.round() as u64))
}

/// The duration of a flag that etcd lacks; see [`period`].
pub struct Period;
impl Format for Period {
    type Value = Duration;
    const PLACEHOLDER: &'static str = GoDuration::PLACEHOLDER;
    // Numbers from a billion up can only be nanoseconds. A smaller one, such as 86400, was meant in
    // another unit.
    const IN_FILE: FileFormat = FileFormat::Nanoseconds { min: 1_000_000_000 };
    fn parse(text: &str) -> Result<Duration, ValueError> {
        Ok(period(text)?)
    }
}

/// Parses a duration that is not negative and may begin with days: `30s`, `7d` or `1d12h`.
pub fn period(text: &str) -> Result<Duration, &'static str> {
    let (days, rest) = match text.split_once('d') {
        Some((days, "")) => (days, "0"),
        split => split.unwrap_or(("0", text)),
    };
    match (days.parse::<u16>(), duration(rest)) {
        (Ok(days), Ok(rest)) if !text.contains('-') => {
            Ok(Duration::from_secs(u64::from(days) * 24 * 3600) + rest)
        }
        _ => Err("write a duration with its unit and without a minus sign, such as 30s, 36h or 7d"),
    }
}

/// Comma-separated strings; empty for none.
pub struct List;
impl Format for List {
    type Value = Vec<String>;
    const PLACEHOLDER: &'static str = "a,b";
    fn parse(text: &str) -> Result<Vec<String>, ValueError> {
        Ok(text
            .split(',')
            .map(str::trim)
            .filter(|part| !part.is_empty())
            .map(str::to_owned)
            .collect())
    }
}

/// Comma-separated URLs, sorted and without duplicates, as in etcd.
pub struct Urls;
impl Format for Urls {
    type Value = Vec<Url>;
    const PLACEHOLDER: &'static str = "urls";
    fn parse(text: &str) -> Result<Vec<Url>, ValueError> {
        if text.is_empty() {
            return Ok(Vec::new());
        }
        let mut urls = text
            .split(',')
            .map(|url| Url::parse(url.trim()))
            .collect::<Result<Vec<_>, _>>()?;
        urls.sort_by_key(Url::to_string);
        urls.dedup();
        Ok(urls)
    }
}

/// Lists the allowed values, as in `a, b or c`.
pub fn one_of(values: &[&str]) -> String {
    match values {
        [others @ .., last] if !others.is_empty() => format!("{} or {last}", others.join(", ")),
        _ => values.concat(),
    }
}

macro_rules! choice {
    (
        $(#[$doc:meta])*
        $name:ident { $($(#[$variant_doc:meta])* $variant:ident = $text:literal),+ $(,)? }
        late: $late:literal, else $other:expr
    ) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum $name { $($(#[$variant_doc])* $variant),+ }

        impl $name {
            /// The error for any other value: etcd's words, if it has some, and the allowed values.
            // Some of the enums that this macro generates have no error, or one that lists the values.
            #[allow(dead_code)]
            fn refusal(prefix: &str) -> ValueError {
                format!("{prefix}use {}", one_of(&[$($text),+])).into()
            }

            /// The value as the flag spells it.
            // `text` is unused in some of the enums that this macro generates.
            #[allow(dead_code)]
            pub fn text(self) -> &'static str {
                match self { $(Self::$variant => $text),+ }
            }
        }

        impl Format for $name {
            type Value = Self;
            const PLACEHOLDER: &'static str = choice!(@join $($text),+);
            const CHECKED_LATE: bool = $late;
            fn parse(text: &str) -> Result<Self, ValueError> {
                match text {
                    $($text => Ok(Self::$variant),)+
                    _ => ($other)(text),
                }
            }
        }
    };
    (@join $first:literal $(, $rest:literal)*) => { concat!($first $(, "|", $rest)*) };
}

choice!(
    /// The unit of `--auto-compaction-retention`.
    AutoCompactionMode {
        /// Time.
        Periodic = "periodic",
        /// Revisions.
        Revision = "revision",
    }
    late: true, else |text| Err(Self::refusal(&format!("unknown auto-compaction-mode {text:?}: ")))
);
choice!(
    /// The compression of the history.
    Compression {
        /// That of the existing store, or LZ4 for a new one.
        Keep = "keep",
        /// Faster.
        Lz4 = "lz4",
        /// Smaller.
        Zstd = "zstd",
    }
    late: false, else |_| Err(Self::refusal(""))
);
choice!(
    /// What a cluster without data does if it has backups.
    IfBackupsExist {
        /// It starts empty.
        Ignore = "ignore",
        /// It waits for the operator.
        Wait = "wait",
        /// It restores the newest state.
        Restore = "restore",
    }
    late: false, else |_| Err(Self::refusal(""))
);

choice!(
    /// Whether the first start creates a cluster or joins one.
    ClusterState {
        /// It creates a new cluster.
        New = "new",
        /// It joins a running cluster.
        Existing = "existing",
    }
    late: false, else |_| Err(Self::refusal(""))
);
choice!(
    /// The minimum severity of logged messages.
    LogLevel {
        /// All messages.
        Debug = "debug",
        /// Normal operation.
        Info = "info",
        /// Problems that an operator should look at.
        Warn = "warn",
        /// Failures.
        Error = "error",
        /// Equivalent to `Fatal`, because no message is logged at the level `panic`.
        Panic = "panic",
        /// The error that ends the process.
        Fatal = "fatal",
    }
    late: false, else |text: &str| match text.to_ascii_lowercase().as_str() {
        "" => Ok(Self::Info),
        "warning" => Ok(Self::Warn),
        "dpanic" => Ok(Self::Panic),
        lower if lower != text => Self::parse(lower),
        _ => Err(Self::refusal(&format!("unrecognized level: {text:?}: "))),
    }
);
choice!(
    /// The access level of the web console.
    ConsoleMode {
        /// There is no console.
        Off = "off",
        /// The console is read-only.
        Read = "read",
        /// The console can also put and delete keys.
        Write = "write",
    }
    late: false, else |_| Err(Self::refusal(""))
);

choice!(
    /// The format of a log line.
    LogFormat {
        /// One JSON object per line.
        Json = "json",
        /// Tab-separated columns for human readers.
        Console = "console",
    }
    late: true, else |text: &str| match text {
        "" => Ok(Self::Json),
        _ => Err(format!("unknown log format: {text}, supported values json, console").into()),
    }
);
choice!(
    /// The level of detail of the metrics. As in etcd, any other word means `basic`.
    MetricsLevel {
        /// etcd's default.
        Basic = "basic",
        /// Adds a latency histogram for each RPC.
        Extensive = "extensive",
    }
    late: false, else |_| Ok(Self::Basic)
);

/// `auto-compaction-retention`: its meaning depends on the mode.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Retention {
    /// A bare number: hours, or revisions.
    Count(u64),
    /// A duration.
    Time(Duration),
}

impl Format for Retention {
    type Value = Self;
    const PLACEHOLDER: &'static str = "0|number|duration";
    const CHECKED_LATE: bool = true;
    fn parse(text: &str) -> Result<Self, ValueError> {
        if text.is_empty() {
            return Ok(Self::Count(0));
        }
        match text.parse() {
            Ok(count) => Ok(Self::Count(count)),
            Err(_) => duration(text).map(Self::Time).map_err(|_| {
                format!("error parsing CompactionRetention: time: invalid duration {text:?}").into()
            }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_parsed_as_in_go() {
        let table = [
            ("0", 0),
            ("300ms", 300_000_000),
            ("1.5s", 1_500_000_000),
            ("2h45m", 9_900_000_000_000),
            ("1m0s", 60_000_000_000),
            ("7us", 7_000),
        ];
        for (text, nanos) in table {
            assert_eq!(duration(text), Ok(Duration::from_nanos(nanos)), "{text}");
        }
        for below in ["-1s", "-0", "-1.5h2ms"] {
            assert_eq!(duration(below), Ok(Duration::ZERO), "{below}");
        }
        for bad in [
            "", "5", "-", "--1s", "-+1s", "-1", "1x", "s", ".", "1s2", "9999999h",
        ] {
            assert!(duration(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn a_period_has_a_unit_and_is_not_negative() {
        for (text, hours) in [("0", 0), ("36h", 36), ("7d", 168), ("1d12h", 36)] {
            let expected = Duration::from_secs(hours * 3600);
            assert_eq!(period(text), Ok(expected), "{text}");
        }
        for wrong in ["", "7", "d", "-1h", "1d-1h", "1w", "1d1d"] {
            assert!(period(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn numbers_are_parsed_as_in_go() {
        assert_eq!(Uint::parse("0x10"), Ok(16));
        assert_eq!(Int::parse("-1_000"), Ok(-1000));
        assert_eq!(Uint32::parse("4294967295"), Ok(u32::MAX));
        for bad in ["", "-", "1.5", "0x", "--1", "1e3"] {
            assert!(Int::parse(bad).is_err(), "{bad}");
        }
        assert!(Uint::parse("-1").is_err());
        assert!(Uint32::parse("4294967296").is_err());
    }

    #[test]
    fn booleans_and_choices() {
        assert_eq!((Bool::parse("T"), Bool::parse("0")), (Ok(true), Ok(false)));
        assert!(Bool::parse("yes").is_err());
        for (text, level) in [
            ("", LogLevel::Info),
            ("INFO", LogLevel::Info),
            ("Warn", LogLevel::Warn),
            ("warning", LogLevel::Warn),
            ("ERROR", LogLevel::Error),
            ("dpanic", LogLevel::Panic),
        ] {
            assert_eq!(LogLevel::parse(text), Ok(level), "{text}");
        }
        assert_eq!(
            LogLevel::parse("loud"),
            Err(
                "unrecognized level: \"loud\": use debug, info, warn, error, panic or fatal".into()
            )
        );
    }

    #[test]
    fn negative_threshold_becomes_one_nanosecond() {
        let table = [("-1s", 1), ("0", 0), ("100ms", 100_000_000)];
        for (text, nanos) in table {
            assert_eq!(Threshold::parse(text), Ok(Duration::from_nanos(nanos)));
        }
    }

    #[test]
    fn retention_is_a_count_or_a_duration() {
        assert_eq!(Retention::parse("5"), Ok(Retention::Count(5)));
        assert_eq!(
            Retention::parse("5m"),
            Ok(Retention::Time(Duration::from_secs(300)))
        );
        assert!(Retention::parse("-1").is_err());
    }
}
