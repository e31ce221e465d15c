//! Gives every row of the flag table by flag, by variable and in a config file. The expectations are
//! those of "How settings are read" in `docs/operating/running.md`.

use super::{given, refused};
use crate::{
    Config, EarlyExit,
    flags::{FLAGS, Flag, is_own},
    load,
};
use std::io::Write as _;
use tempfile::NamedTempFile;

/// Flags of the type `text` that accept only certain words, each with one that is not its default.
const WORDS: [(&str, &str); 3] = [
    ("logger", "capnslog"),
    ("tls-min-version", "TLS1.3"),
    ("tls-max-version", "TLS1.3"),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Source {
    Flag,
    Variable,
    File,
}

/// A flag, and the way in which it is given.
#[derive(Clone, Copy)]
struct Setting(&'static Flag, Source);

impl Setting {
    fn all() -> impl Iterator<Item = Self> {
        let sources = [Source::Flag, Source::Variable, Source::File];
        let all = FLAGS
            .iter()
            .flat_map(move |flag| sources.map(|source| Self(flag, source)));
        all.filter(|it| it.1 != Source::File || it.0.yaml.is_some())
    }

    fn label(self) -> String {
        format!("{} as {:?}", self.0.name, self.1)
    }

    /// Loads this setting alone. Returns `None` if the value is refused, and panics if the refusal
    /// doesn't name the setting. Rules that involve other settings don't count.
    fn read(self, text: &str) -> Option<Config> {
        let Self(flag, source) = self;
        let key = flag.yaml.as_deref().unwrap_or(&flag.name);
        let loaded = match source {
            Source::Flag => load(&[format!("--{}={text}", flag.name)], &[]),
            Source::Variable => load(&[], &[(flag.variable(), text.to_owned())]),
            Source::File => {
                let file = file_with(&yaml(key, text));
                load(&[flag_for(&file)], &[])
            }
        };
        let why = match loaded {
            Ok(loaded) => return Some(loaded.config),
            Err(EarlyExit::Refuse {
                config,
                is_bad_value: false,
                ..
            }) => return Some(*config),
            Err(EarlyExit::Refuse { why, .. }) => why.field.map_or(why.text, |(_, value)| value),
            Err(EarlyExit::Usage(why) | EarlyExit::Print(why)) => why,
        };
        let names = [flag.name.clone(), flag.variable(), key.to_owned()];
        let is_named = names.iter().any(|name| why.contains(name.as_str()));
        assert!(is_named, "{}: {why}", self.label());
        None
    }

    /// Whether the setting's field has this value, as `Debug` prints it.
    fn shows(self, config: &Config, value: &str) -> bool {
        let field = self.0.name.replace('-', "_");
        format!("{config:?}").contains(&format!(" {field}: {value},"))
    }

    /// Asserts that `text` gives the field this value, or is refused if `expected` is `None`.
    fn assert_reads(self, text: &str, expected: Option<&str>) {
        let is_right = match (self.read(text), expected) {
            (Some(config), Some(value)) => self.shows(&config, value),
            (config, value) => config.is_none() && value.is_none(),
        };
        assert!(is_right, "{}: {text:?} is not {expected:?}", self.label());
    }

    fn word(self) -> Option<&'static str> {
        let found = WORDS.into_iter().find(|(name, _)| *name == self.0.name);
        found.map(|(_, word)| word)
    }

    /// A valid value that is not the default.
    fn sample(self) -> &'static str {
        match (self.0.name.as_str(), self.0.placeholder) {
            ("initial-cluster", _) => "default=http://localhost:7",
            ("feature-gates", _) => "LeaseCheckpoint=false",
            ("auth-token", _) => "jwt",
            (_, "number" | "ms" | "s" | "0|number|duration") => "7",
            (_, "duration") => "7s",
            (_, "size") => "1GiB",
            (_, "urls") => "http://127.0.0.1:7",
            (_, "text" | "path" | "a,b") => self.word().unwrap_or("x"),
            (_, choices) => {
                let mut choices = choices.rsplit('|');
                choices.find(|it| *it != self.0.default).unwrap()
            }
        }
    }
}

/// A document that sets a key, which may be nested. Only a number is written without quotes.
fn yaml(key: &str, text: &str) -> String {
    let value = match text.parse::<u64>() {
        Ok(number) => number.to_string(),
        Err(_) => serde_json::to_string(text).unwrap(),
    };
    key.rsplit('.')
        .fold(value, |inner, key| format!("{{{key}: {inner}}}"))
}

fn file_with(text: &str) -> NamedTempFile {
    let mut file = NamedTempFile::new().unwrap();
    file.write_all(text.as_bytes()).unwrap();
    file
}

fn flag_for(file: &NamedTempFile) -> String {
    format!("--config-file={}", file.path().display())
}

#[test]
fn every_source_gives_the_same_value() {
    for setting in Setting::all() {
        let (config, label) = (setting.read(setting.sample()), setting.label());
        let by_flag = Setting(setting.0, Source::Flag).read(setting.sample());
        assert_eq!(config, by_flag, "{label}");
        assert!(config.is_some_and(|it| it != Config::default()), "{label}");
    }
}

#[test]
fn a_bare_number_has_the_documented_unit_or_is_refused() {
    for setting in Setting::all() {
        let Setting(flag, source) = setting;
        let expected = match flag.placeholder {
            "number" => Some("86400"),
            "ms" => Some("86.4s"),
            "s" => Some("86400s"),
            "duration" if source == Source::File && !is_own(&flag.name) => Some("86.4µs"),
            "0|number|duration" => Some("Count(86400)"),
            "text" | "path" if setting.word().is_none() => Some("\"86400\""),
            "a,b" => Some("[\"86400\"]"),
            // As in etcd, `--metrics` accepts any word.
            "basic|extensive" => Some("Basic"),
            _ => None,
        };
        setting.assert_reads("86400", expected);
    }
}

#[test]
fn an_empty_value_is_the_default_or_empty_or_refused() {
    for setting in Setting::all() {
        let config = setting.read("");
        let is_default = config == Some(Config::default());
        let is_empty = |it: &Config| setting.shows(it, "\"\"") || setting.shows(it, "[]");
        let is_right = match setting.0.placeholder {
            _ if setting.1 == Source::Variable => is_default,
            "number" | "ms" | "s" | "size" | "duration" | "true|false" => match setting.0.default {
                "" => is_default,
                _ => config.is_none(),
            },
            _ => is_default || config.as_ref().is_none_or(is_empty),
        };
        assert!(is_right, "{}", setting.label());
    }
}

#[test]
fn a_line_end_is_dropped_unless_etcd_keeps_or_refuses_it() {
    for setting in Setting::all() {
        let (flag, sample) = (setting.0, setting.sample());
        let is_list = matches!(flag.placeholder, "a,b" | "urls") || flag.placeholder.ends_with('…');
        for end in ["\n", "\r\n"] {
            let text = format!("{sample}{end}");
            match flag.placeholder {
                _ if is_own(&flag.name) || is_list => {
                    let label = setting.label();
                    assert_eq!(setting.read(&text), setting.read(sample), "{label}");
                }
                "text" | "path" if setting.word().is_none() => {
                    setting.assert_reads(&text, Some(format!("{text:?}").as_str()));
                }
                "basic|extensive" => setting.assert_reads(&text, Some("Basic")),
                _ => setting.assert_reads(&text, None),
            }
        }
    }
}

#[test]
fn beside_a_file_our_settings_apply_and_etcds_are_named() {
    let file = file_with("name: default");
    for setting in Setting::all().filter(|it| it.1 != Source::File) {
        let (flag, sample) = (setting.0, setting.sample());
        let (option, variable) = (format!("--{}", flag.name), flag.variable());
        let (name, line, variables) = match setting.1 {
            Source::Flag => (
                &option,
                format!("{} {option}={sample}", flag_for(&file)),
                vec![],
            ),
            _ => (
                &variable,
                flag_for(&file),
                vec![(variable.as_str(), sample)],
            ),
        };
        let (config, notices) = match given(&line, &variables) {
            Ok(loaded) => (loaded.config, loaded.notices),
            Err(EarlyExit::Refuse {
                config, notices, ..
            }) => (*config, notices),
            Err(stop) => panic!("{line}: {stop:?}"),
        };
        let warning = format!("have no effect: {name}");
        let is_named = notices.iter().any(|it| it.text.ends_with(&warning));
        let expected = if is_own(&flag.name) {
            (setting.read(sample).unwrap(), false)
        } else {
            (Config::default(), true)
        };
        assert_eq!((config, is_named), expected, "{}", setting.label());
    }
}

#[test]
fn a_setting_may_repeat_the_file_but_not_contradict_it() {
    let file = file_with("sternpost-backup-url: /a");
    let line = flag_for(&file);
    let with_flag = |url: &str| format!("{line} --sternpost-backup-url={url}");
    let variable = |url: &'static str| [("ETCD_STERNPOST_BACKUP_URL", url)];
    for loaded in [given(&with_flag("/a"), &[]), given(&line, &variable("/a"))] {
        assert_eq!(loaded.unwrap().config.sternpost_backup_url, "/a");
    }
    for (code, why) in [
        refused(&with_flag("/b"), &[]),
        refused(&line, &variable("/b")),
    ] {
        assert!(code == 1 && why.contains("has another value"), "{why}");
    }
}
