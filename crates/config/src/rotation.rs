//! `--log-rotation-config-json`: when the log file is rotated, and which rotated files are kept.

use serde_json::Value;
use std::time::Duration;

/// The default of `maxsize`, in MiB.
const SIZE_DEFAULT: u64 = 100;

/// The rules for log rotation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rotation {
    /// The maximum size of the log file. The file is rotated before it would exceed this size.
    pub bytes_max: u64,
    /// The age at which a rotated file is deleted; `None`: never.
    pub age_max: Option<Duration>,
    /// The number of rotated files to keep; `None`: all.
    pub files_max: Option<usize>,
    /// Whether names of rotated files contain the local time instead of UTC.
    pub local_time: bool,
    /// Whether rotated files are compressed with gzip.
    pub compress: bool,
}

impl Rotation {
    /// Parses the flag's value, a JSON object. A key that is missing or 0 gets its default.
    pub fn parse(text: &str) -> Result<Self, String> {
        let tree: Value = serde_json::from_str(text)
            .map_err(|error| format!("improperly formatted log rotation config: {error}"))?;
        let Value::Object(entries) = tree else {
            return Err(invalid("it is not a JSON object"));
        };
        let find = |key: &str| {
            let mut entries = entries.iter();
            let found = entries.find(|(name, _)| name.eq_ignore_ascii_case(key));
            found.map_or(&Value::Null, |(_, value)| value)
        };
        let number = |key| match find(key) {
            Value::Null => Ok(None),
            value => match value.as_u64() {
                Some(0) => Ok(None),
                Some(number) => Ok(Some(number)),
                None => Err(invalid(&format!("{key} must be a whole number, 0 or more"))),
            },
        };
        let switch = |key| match find(key) {
            Value::Null => Ok(false),
            Value::Bool(is_on) => Ok(*is_on),
            _ => Err(invalid(&format!("{key} must be true or false"))),
        };
        let days = number("maxage")?;
        Ok(Self {
            bytes_max: number("maxsize")?
                .unwrap_or(SIZE_DEFAULT)
                .saturating_mul(1 << 20),
            age_max: days.map(|days| Duration::from_secs(days.saturating_mul(86_400))),
            files_max: number("maxbackups")?.and_then(|count| usize::try_from(count).ok()),
            local_time: switch("localtime")?,
            compress: switch("compress")?,
        })
    }
}

fn invalid(why: &str) -> String {
    format!("invalid log rotation config: {why}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_keys_use_defaults() {
        let default = Rotation {
            bytes_max: 100 << 20,
            age_max: None,
            files_max: None,
            local_time: false,
            compress: false,
        };
        assert_eq!(Rotation::parse("{}"), Ok(default));
        let all =
            r#"{"maxsize": 1, "maxage": 2, "MaxBackups": 3, "localtime": true, "compress": true}"#;
        let set = Rotation {
            bytes_max: 1 << 20,
            age_max: Some(Duration::from_secs(172_800)),
            files_max: Some(3),
            local_time: true,
            compress: true,
        };
        assert_eq!(Rotation::parse(all), Ok(set));
    }

    #[test]
    fn bad_rules_are_refused() {
        for (text, why) in [
            ("{", "improperly formatted log rotation config"),
            ("[]", "it is not a JSON object"),
            (r#"{"maxsize": "1"}"#, "maxsize must be a whole number"),
            (r#"{"maxage": -1}"#, "maxage must be a whole number"),
            (r#"{"compress": 1}"#, "compress must be true or false"),
        ] {
            let error = Rotation::parse(text).unwrap_err();
            assert!(error.contains(why), "{text}: {error}");
        }
    }
}
