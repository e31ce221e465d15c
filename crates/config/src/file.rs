//! The config file: YAML or JSON, with a key for each flag.
//!
//! Keys are case-insensitive. An unknown key has no effect, and causes a warning that suggests the
//! most similar known key. Keys that etcd 3.5 had and 3.7 lacks are treated like the corresponding
//! deprecated flags.

use super::{
    authority::redact,
    deprecated::{self, DeprecatedFlag},
    flags::FLAGS,
    notice::{ConfigMessage, invalid_config},
    sources::{FlagError, SettingsReader},
    suggest,
    values::FileFormat,
    yaml,
};
use serde_json::{Map, Number, Value};

impl SettingsReader {
    /// Sets all flags that the file contains.
    pub(super) fn file(&mut self, path: &str) -> Result<(), FlagError> {
        let late = |error: String| FlagError::Invalid(invalid_config(error));
        let text = std::fs::read(path)
            .map_err(|error| late(format!("open {path}: {}", io_error_text(&error))))?;
        let tree = yaml::read(&text).map_err(|error| late(format!("{path}: {error}")))?;
        for flag in FLAGS.iter() {
            let Some(key) = &flag.yaml else { continue };
            let is_kept =
                |value: &Value| flag.name == "initial-cluster-state" && value.as_str() == Some("");
            if let Some(value) = find(&tree, key).filter(|value| !is_kept(value)) {
                self.set_from_file((path, key), (&flag.name, flag.in_file), value)?;
            }
        }
        for (key, value) in flatten("", &tree) {
            match kind_of(&key) {
                Kind::Flag => {}
                Kind::Table if value.is_null() => {}
                Kind::Table => {
                    let why = "it is a section and must contain keys, not a value";
                    return Err(late(format!("{path}: {key}: {why}")));
                }
                Kind::Unknown => match deprecated::find(&key) {
                    Some(deprecated_flag) => {
                        self.set_from_file((path, &key), (&key, in_file(&deprecated_flag)), value)?
                    }
                    None => self.notices.push(unknown(path, &key)),
                },
            }
        }
        // Mark `advertise-client-urls` as given, to skip the check that `--listen-client-urls`
        // comes with `--advertise-client-urls`. That rule applies only to the command line; a
        // config file may leave `advertise-client-urls` at its default.
        self.given.insert("advertise-client-urls".to_owned());
        Ok(())
    }

    /// Sets a flag to the value of a key in the file.
    fn set_from_file(
        &mut self,
        (path, key): (&str, &str),
        (flag, in_file): (&str, FileFormat),
        value: &Value,
    ) -> Result<(), FlagError> {
        let Some(text) = to_flag_text(in_file, value) else {
            return Ok(());
        };
        let set = match value {
            Value::Object(_) => Err("it must have a value, not keys".to_owned()),
            _ => self.set(flag, &text).map_err(|wrong| wrong.why),
        };
        set.map_err(|why| {
            let text = redact(&text);
            FlagError::Invalid(invalid_config(format!(
                "{path}: invalid value {text:?} for {key}: {why}"
            )))
        })
    }
}

/// The format of a deprecated flag's value in a config file.
fn in_file(deprecated_flag: &DeprecatedFlag) -> FileFormat {
    let flag = |name: &str| FLAGS.iter().find(|flag| flag.name == name);
    match deprecated_flag {
        DeprecatedFlag::Renamed(new) => flag(new).map_or(FileFormat::Plain, |flag| flag.in_file),
        DeprecatedFlag::Gate(_) => FileFormat::Switch,
        DeprecatedFlag::Ignored => FileFormat::Plain,
    }
}

/// All keys with their values. Nested keys are joined by dots.
fn flatten<'a>(above: &str, tree: &'a Map<String, Value>) -> Vec<(String, &'a Value)> {
    let below = tree.iter().flat_map(|(name, value)| {
        let key = match above {
            "" => name.clone(),
            above => format!("{above}.{name}"),
        };
        match value {
            Value::Object(inner) if kind_of(&key) != Kind::Flag => flatten(&key, inner),
            _ => vec![(key, value)],
        }
    });
    below.collect()
}

/// The meaning of a key in the file.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// The key of a flag.
    Flag,
    /// A table that contains keys of flags.
    Table,
    /// An unknown key.
    Unknown,
}

fn kind_of(key: &str) -> Kind {
    let key = key.to_ascii_lowercase();
    let keys = FLAGS.iter().filter_map(|flag| flag.yaml.as_deref());
    let mut rest = keys.filter_map(|known| known.strip_prefix(&key));
    let found = rest.find(|rest| rest.is_empty() || rest.starts_with('.'));
    found.map_or(Kind::Unknown, |rest| match rest {
        "" => Kind::Flag,
        _ => Kind::Table,
    })
}

/// Builds the warning for an unknown key. etcd ignores such keys silently.
fn unknown(path: &str, key: &str) -> ConfigMessage {
    let keys = FLAGS.iter().filter_map(|flag| flag.yaml.as_deref());
    let hint = suggest::closest(key, keys).map_or_else(String::new, |near| format!(" ({near}?)"));
    ConfigMessage::with(
        format!("the configuration file has an unknown key, which has no effect: {key}{hint}"),
        "path",
        path,
    )
}

/// The value of a key; dots separate the keys of nested tables.
fn find<'a>(tree: &'a Map<String, Value>, key: &str) -> Option<&'a Value> {
    match key.split_once('.') {
        Some((table, key)) => find(entry(tree, table)?.as_object()?, key),
        None => entry(tree, key),
    }
}

/// Looks up `key`, ignoring case. If several keys differ only in case, the last in sort order wins.
fn entry<'a>(tree: &'a Map<String, Value>, key: &str) -> Option<&'a Value> {
    let entries = tree.iter();
    let found = entries.filter(|(name, _)| name.eq_ignore_ascii_case(key));
    found.max_by_key(|(name, _)| *name).map(|(_, value)| value)
}

/// Converts a value from the config file to its form on the command line. Returns `None` for null
/// and for an empty list.
fn to_flag_text(in_file: FileFormat, value: &Value) -> Option<String> {
    match (value, in_file) {
        (Value::Null, _) => None,
        (Value::Array(parts), _) if parts.is_empty() => None,
        (Value::Array(parts), _) => {
            let parts = parts.iter().filter_map(|part| to_flag_text(in_file, part));
            Some(parts.collect::<Vec<_>>().join(","))
        }
        (Value::String(text), FileFormat::Switch) => Some(switch(text).to_owned()),
        (Value::String(text), _) => Some(text.clone()),
        (Value::Number(number), FileFormat::Number) => Some(format_integer(number)),
        (Value::Number(number), FileFormat::Nanoseconds { min }) => {
            let number = format_integer(number);
            // Any other number gets no unit here, so the duration's parser rejects it, unless it is 0.
            let is_nanos = number.parse::<i64>().is_ok_and(|nanos| nanos >= min);
            Some(number + if is_nanos { "ns" } else { "" })
        }
        (other, _) => Some(other.to_string()),
    }
}

/// Converts YAML 1.1's alternative booleans, such as `yes` and `off`, to `true` and `false`.
fn switch(text: &str) -> &str {
    match text {
        "y" | "Y" | "yes" | "Yes" | "YES" | "on" | "On" | "ON" => "true",
        "n" | "N" | "no" | "No" | "NO" | "off" | "Off" | "OFF" => "false",
        _ => text,
    }
}

/// Formats a whole number without an exponent. Templates often write large numbers with an
/// exponent, such as `1e+06`.
fn format_integer(number: &Number) -> String {
    // Go formats numbers of this size or larger with an exponent, and then fails to parse them as
    // integers.
    const DIGITS_MAX: f64 = 1e21;
    match number.as_f64() {
        Some(float) if number.is_f64() && float.fract() == 0.0 && float.abs() < DIGITS_MAX => {
            format!("{float:.0}")
        }
        _ => number.to_string(),
    }
}

/// An I/O error worded as in Go, without the error number.
fn io_error_text(error: &std::io::Error) -> String {
    match error.kind() {
        std::io::ErrorKind::NotFound => "no such file or directory".to_owned(),
        std::io::ErrorKind::PermissionDenied => "permission denied".to_owned(),
        _ => error.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Config, EarlyExit, Loaded, load};
    use std::{io::Write as _, time::Duration};

    fn read(text: &str) -> Result<Config, String> {
        let mut file = tempfile::NamedTempFile::new().unwrap();
        file.write_all(text.as_bytes()).unwrap();
        let line = [format!("--config-file={}", file.path().display())];
        match load(&line, &[]) {
            Ok(Loaded { config, .. }) => Ok(config),
            Err(EarlyExit::Refuse { why, .. }) => {
                Err(why.field.map_or(why.text, |(_, value)| value))
            }
            Err(stop) => panic!("{text}: {stop:?}"),
        }
    }

    #[test]
    fn numbers_and_booleans_follow_yaml_rules() {
        let text = "quota-backend-bytes: 8.589934592e+09\nsnapshot-count: 1e+06\nmax-txn-ops: 1_000\n\
                    max-request-bytes: 0x100000\ngrpc-keepalive-interval: 5e9\nheartbeat-interval: 2e2\n\
                    pre-vote: off\nunsafe-no-fsync: Y\nexperimental-initial-corrupt-check: yes\n";
        let config = read(text).unwrap();
        assert_eq!(config.quota_backend_bytes, 8 << 30);
        assert_eq!(
            (config.snapshot_count, config.max_txn_ops),
            (1_000_000, 1000)
        );
        assert_eq!(config.max_request_bytes, 1 << 20);
        assert_eq!(config.grpc_keepalive_interval, Duration::from_secs(5));
        assert_eq!(config.heartbeat_interval, Duration::from_millis(200));
        assert!(!config.pre_vote && config.unsafe_no_fsync);
        assert!(config.feature_gates.enabled("InitialCorruptCheck"));
    }

    #[test]
    fn our_durations_count_only_large_numbers_as_nanoseconds() {
        let settle_time = |number: &str| {
            let config = read(&format!("sternpost-mixed-settle-time: {number}"));
            config.map(|it| it.sternpost_mixed_settle_time.as_secs())
        };
        assert_eq!((settle_time("6e10"), settle_time("0")), (Ok(60), Ok(0)));
        for number in ["86400", "604800000", "-6e10"] {
            let refused = settle_time(number).unwrap_err();
            assert!(refused.contains("with its unit"), "{refused}");
        }
    }

    #[test]
    fn text_flags_keep_boolean_and_numeric_spellings() {
        for name in ["yes", "off", "3.7", "017", "1_000"] {
            assert_eq!(read(&format!("name: {name}")).unwrap().name, name);
        }
    }

    #[test]
    fn value_of_the_wrong_type_is_reported() {
        let table = [
            ("max-txn-ops: 1.5", "invalid value \"1.5\" for max-txn-ops"),
            ("quota-backend-bytes: 1e30", "for quota-backend-bytes"),
            ("grpc-keepalive-interval: 1.5", "write a duration"),
            ("pre-vote: maybe", "invalid value \"maybe\" for pre-vote"),
            ("name: {a: b}", "for name: it must have a value, not keys"),
            (
                "client-transport-security: true",
                "client-transport-security: it is a section",
            ),
            ("name m1", "it must be a mapping of keys to values"),
            (
                "advertise-client-urls: http://u:secret@${IP}:1",
                "\"http://u:xxxxx@${IP}:1\" for advertise",
            ),
        ];
        for (text, why) in table {
            let refused = read(text).unwrap_err();
            assert!(
                refused.contains(why) && !refused.contains("secret"),
                "{refused}"
            );
        }
        read("client-transport-security:\npeer-transport-security: ~").unwrap();
    }
}
