//! Reads the settings from the command line, the environment and the config file.
//!
//! As in etcd, a setting that is given both as a flag and as a variable is an error, and a config
//! file replaces etcd's flags and variables. Our own flags and variables apply beside the file, and
//! must not contradict it.

use super::{
    authority::redact,
    check,
    deprecated::{self, DeprecatedFlag},
    flags::{BadValue, Config, FLAGS, Flag, Status, is_own},
    help,
    notice::{ConfigMessage, invalid_config},
    suggest,
    values::Retention,
};
use std::collections::{BTreeMap, BTreeSet};

/// The result of [`load`].
#[derive(Debug)]
pub struct Loaded {
    /// All settings.
    pub config: Config,
    /// Warnings to log once logging is set up.
    pub notices: Vec<ConfigMessage>,
    /// `--check-config` was given: check the configuration and exit.
    pub check_only: bool,
}

/// The reason why the process exits without starting a server.
#[derive(Debug)]
pub enum EarlyExit {
    /// `--help` or `--version`: print the text and exit with code 0.
    Print(String),
    /// An invalid command line: print a one-line error on stderr and exit with code 2.
    Usage(String),
    /// An invalid configuration: log one line and exit with code 1.
    Refuse {
        /// The settings that were read so far. They determine how the error is logged.
        config: Box<Config>,
        /// Warnings that were collected before the error.
        notices: Vec<ConfigMessage>,
        /// The error.
        why: ConfigMessage,
        /// Whether a given value must change, because no further setting can correct the error.
        is_bad_value: bool,
        /// `--check-config` was given.
        check_only: bool,
    },
}

/// Reads and checks all settings. `arguments` doesn't contain the program's name.
pub fn load(arguments: &[String], environment: &[(String, String)]) -> Result<Loaded, EarlyExit> {
    let mut reader = SettingsReader {
        config: Config::bare(),
        given: BTreeSet::new(),
        in_file: BTreeSet::new(),
        notices: Vec::new(),
        gates: Vec::new(),
        has_empty_compaction_mode: false,
    };
    let mut line = scan(arguments)?;
    if line.contains_key("version") {
        return Err(EarlyExit::Print(help::version()));
    }
    let check_only = line.remove("check-config").is_some();
    let variable = environment
        .iter()
        .find(|(name, _)| name == "ETCD_CONFIG_FILE");
    let file = [line.get("config-file"), variable.map(|(_, value)| value)]
        .into_iter()
        .flatten()
        .find(|path| !path.is_empty())
        .cloned();
    line.remove("config-file");
    let is_file = file.is_some();
    let read = match file {
        Some(path) => reader.file_and_own_settings(&path, line, environment),
        None => reader.line_and_environment(line, environment),
    };
    reader.settle_compaction(is_file);
    let values = read.and_then(|()| {
        reader
            .config
            .set_gates(&reader.gates)
            .map_err(FlagError::Invalid)?;
        check::values(&reader.config).map_err(|why| FlagError::Invalid(invalid_config(why)))
    });
    let is_bad_value = values.is_err();
    let checked = values.and_then(|()| {
        check::flags(&reader.config, &reader.given, &mut reader.notices).map_err(FlagError::Invalid)
    });
    // Without `--initial-cluster`, the member forms a cluster of one. This default doesn't apply if
    // the flag is set to an empty list.
    let is_single_member = !reader.given.contains("initial-cluster");
    let derived = |mut config: Config| {
        config.derive();
        if is_single_member {
            config.set_single_member();
        }
        config
    };
    match checked {
        Ok(()) => Ok(Loaded {
            config: derived(reader.config),
            notices: reader.notices,
            check_only,
        }),
        Err(FlagError::Usage(text)) => Err(EarlyExit::Usage(text)),
        Err(FlagError::Invalid(why)) => Err(EarlyExit::Refuse {
            config: Box::new(derived(reader.config)),
            notices: reader.notices,
            why,
            is_bad_value,
            check_only,
        }),
    }
}

/// Whether the command line asks for the help or the version, or is malformed. Unlike [`load`],
/// this reads no config file, which may be a pipe.
pub fn only_prints(arguments: &[String]) -> bool {
    scan(arguments)
        .ok()
        .is_none_or(|line| line.contains_key("version"))
}

/// An invalid setting.
pub(super) enum FlagError {
    /// Found while parsing the command line: exit code 2.
    Usage(String),
    /// Found by later checks: exit code 1.
    Invalid(ConfigMessage),
}

/// Parses the command line by the rules of Go's flag package. A flag is written as `-name` or
/// `--name`. Its value follows after `=` or is the next argument. Boolean flags need no value.
fn scan(arguments: &[String]) -> Result<BTreeMap<String, String>, EarlyExit> {
    let mut values: BTreeMap<String, String> = BTreeMap::new();
    let mut words = arguments.iter();
    while let Some(word) = words.next() {
        let Some(stripped) = word.strip_prefix("--").or_else(|| word.strip_prefix('-')) else {
            return Err(unexpected_argument(word, &values));
        };
        if word == "--" {
            match words.next() {
                Some(word) => return Err(unexpected_argument(word, &values)),
                None => break,
            }
        }
        if stripped.is_empty() || stripped.starts_with(['-', '=']) {
            return Err(EarlyExit::Usage(format!("bad flag syntax: {word}")));
        }
        let (name, value) = stripped
            .split_once('=')
            .map_or((stripped, None), |(name, value)| (name, Some(value)));
        if name == "h" || name == "help" {
            return Err(EarlyExit::Print(help::help()));
        }
        let is_bool = match FLAGS.iter().find(|flag| flag.name == name) {
            Some(flag) => flag.is_bool(),
            None if SWITCHES.contains(&name) => true,
            None if name == "config-file" => false,
            None if deprecated::find(name).is_some() => deprecated::is_bool(name),
            None => return Err(unknown_flag(name)),
        };
        let value = match value {
            Some(value) => value.to_owned(),
            None if is_bool => "true".to_owned(),
            None => words
                .next()
                .ok_or_else(|| EarlyExit::Usage(format!("flag needs an argument: -{name}")))?
                .clone(),
        };
        if deprecated::v2_bootstrap(name, &value).is_some() {
            return Err(unknown_flag(name));
        }
        values.insert(name.to_owned(), value);
    }
    values.retain(|name, value| !(SWITCHES.contains(&name.as_str()) && value == "false"));
    Ok(values)
}

/// Command-line-only flags that run another action instead of starting the server.
const SWITCHES: [&str; 2] = ["version", "check-config"];

fn unknown_flag(name: &str) -> EarlyExit {
    let hint = suggest::closest_flag(name).filter(|near| *near != name);
    let hint = hint.map_or_else(String::new, |near| format!(": did you mean --{near}?"));
    EarlyExit::Usage(format!("flag provided but not defined: -{name}{hint}"))
}

fn unexpected_argument(word: &str, earlier_flags: &BTreeMap<String, String>) -> EarlyExit {
    EarlyExit::Refuse {
        config: Box::default(),
        check_only: earlier_flags.contains_key("check-config"),
        notices: Vec::new(),
        is_bad_value: false,
        why: invalid_config(format!(
            "{word:?} is not a valid flag; `sternpost help` lists the commands"
        )),
    }
}

/// Collects settings from all sources.
pub(super) struct SettingsReader {
    config: Config,
    /// The flags that were set explicitly.
    pub(super) given: BTreeSet<String>,
    /// The flags that the config file has set, once it has been read.
    in_file: BTreeSet<String>,
    pub(super) notices: Vec<ConfigMessage>,
    /// Feature gates set through deprecated flags, as `Name=true`.
    gates: Vec<String>,
    has_empty_compaction_mode: bool,
}

impl SettingsReader {
    /// Reads the config file, then our own flags and variables. A warning names etcd's, which have
    /// no effect.
    fn file_and_own_settings(
        &mut self,
        path: &str,
        mut line: BTreeMap<String, String>,
        environment: &[(String, String)],
    ) -> Result<(), FlagError> {
        self.file(path)?;
        self.in_file.clone_from(&self.given);
        let ignored = ignored_beside_file(&line, environment).join(", ");
        if !ignored.is_empty() {
            self.notices.push(ConfigMessage::with(
                format!("the configuration file replaces etcd's flags and variables, so these have no effect: {ignored}"),
                "path",
                path,
            ));
        }
        line.retain(|name, _| is_own(name));
        let mut variables = environment.to_vec();
        variables.retain(|(variable, _)| as_flag(variable).is_some_and(|name| is_own(&name)));
        self.line_and_environment(line, &variables)
    }

    fn line_and_environment(
        &mut self,
        line: BTreeMap<String, String>,
        environment: &[(String, String)],
    ) -> Result<(), FlagError> {
        self.line(line)?;
        self.environment(environment).map_err(FlagError::Invalid)
    }

    fn line(&mut self, line: BTreeMap<String, String>) -> Result<(), FlagError> {
        for (name, value) in line {
            self.set(&name, &value).map_err(|bad| {
                if bad.late {
                    return FlagError::Invalid(invalid_config(format!("--{name}: {}", bad.why)));
                }
                let value = redact(&value);
                let is_bool = FLAGS.iter().any(|flag| flag.name == name && flag.is_bool());
                FlagError::Usage(if is_bool {
                    format!("invalid boolean value {value:?} for -{name}: {}", bad.why)
                } else {
                    format!("invalid value {value:?} for flag -{name}: {}", bad.why)
                })
            })?;
        }
        Ok(())
    }

    fn environment(&mut self, environment: &[(String, String)]) -> Result<(), ConfigMessage> {
        let on_line = &self.given - &self.in_file;
        for (variable, value) in environment
            .iter()
            .filter(|(name, _)| name.starts_with("ETCD_"))
        {
            if variable == "ETCD_VERSION" && !value.is_empty() {
                self.notices.push(ConfigMessage::with(
                    "cannot set special environment variable",
                    "key",
                    variable.as_str(),
                ));
                continue;
            }
            let name = name_of(variable).filter(|_| !value.is_empty());
            let Some(name) = name else {
                if variable != "ETCD_CONFIG_FILE" && !variable.starts_with("ETCD_UNSUPPORTED_ARCH")
                {
                    let shown = format!("{variable}={value}");
                    let hint = suggest_variable(variable)
                        .map_or_else(String::new, |near| format!(": did you mean {near}?"));
                    self.notices.push(ConfigMessage::with(
                        format!("unrecognized environment variable{hint}"),
                        "environment-variable",
                        shown,
                    ));
                }
                continue;
            };
            if on_line.contains(&name) {
                return Err(ConfigMessage::with(
                    "conflicting environment variable is shadowed by corresponding command-line flag \
                     (either unset environment variable or disable flag))",
                    "environment-variable",
                    variable.as_str(),
                ));
            }
            self.set(&name, value).map_err(|bad| {
                invalid_config(format!(
                    "invalid value {:?} for {variable}: {}",
                    redact(value),
                    bad.why
                ))
            })?;
        }
        Ok(())
    }

    /// Sets a flag from any source. If the flag is deprecated, sets its successor and adds a
    /// warning.
    pub(super) fn set(&mut self, name: &str, value: &str) -> Result<(), BadValue> {
        match deprecated::find(name) {
            Some(DeprecatedFlag::Renamed(new)) => {
                let why = if is_own(name) {
                    "has a new name"
                } else {
                    "was removed in etcd 3.7"
                };
                self.notices
                    .push(ConfigMessage::new(format!("--{name} {why}; using --{new}")));
                return self.set(new, value);
            }
            Some(DeprecatedFlag::Gate(gate)) => {
                self.notices.push(ConfigMessage::new(format!(
                    "--{name} was removed in etcd 3.7; using --feature-gates={gate}={value}"
                )));
                self.gates.push(format!("{gate}={value}"));
                return Ok(());
            }
            Some(DeprecatedFlag::Ignored) => {
                let earlier = self.config.v2_bootstrap;
                self.config.v2_bootstrap = earlier.or(deprecated::v2_bootstrap(name, value));
                self.notices.push(ConfigMessage::new(format!(
                    "--{name} is ignored: etcd 3.7 has no such flag"
                )));
                return Ok(());
            }
            None => {}
        }
        if name == "auto-compaction-mode" && value.is_empty() {
            self.has_empty_compaction_mode = true;
            return Ok(());
        }
        // As in etcd, an empty value of these flags leaves the default unchanged.
        let is_kept = name.ends_with("-urls") || name == "auth-token";
        if !(value.is_empty() && is_kept) {
            self.assign(name, value)?;
        }
        self.given.insert(name.to_owned());
        self.warn(name);
        Ok(())
    }

    /// Stores the value of a flag in the table.
    fn assign(&mut self, name: &str, value: &str) -> Result<(), BadValue> {
        // Secrets, YAML's block scalars and files from Windows add line ends. etcd keeps them, and
        // so must its flags here: a trimmed `--data-dir` would name another directory.
        let value = if is_own(name) { value.trim() } else { value };
        // An empty value in the file is a template's placeholder.
        let is_set = |config: &Config| {
            let mut emptied = config.clone();
            !matches!(emptied.set(name, ""), Some(Ok(()))) || emptied != *config
        };
        let from_file = self
            .in_file
            .contains(name)
            .then(|| self.config.clone())
            .filter(is_set);
        self.config.set(name, value).transpose()?;
        if from_file.is_some_and(|config| config != self.config) {
            return Err(BadValue {
                why: "the config file has another value for this setting: remove one of the two"
                    .to_owned(),
                late: true,
            });
        }
        Ok(())
    }

    /// etcd 3.4 and 3.5 never compact with an empty mode, which is also their default in a config
    /// file. Later versions refuse an empty mode, and their default is `periodic`.
    fn settle_compaction(&mut self, is_file: bool) {
        if self.config.auto_compaction().is_none() || self.given.contains("auto-compaction-mode") {
            return;
        }
        let retention = &mut self.config.auto_compaction_retention;
        if self.has_empty_compaction_mode {
            *retention = Retention::Count(0);
            self.notices.push(ConfigMessage::new(
                "--auto-compaction-retention is ignored: --auto-compaction-mode is empty",
            ));
        } else if is_file && matches!(retention, Retention::Count(_)) {
            self.notices.push(ConfigMessage::new(
                "auto-compaction-retention counts as hours, but etcd 3.4 and 3.5 ignore it in a file \
                 without auto-compaction-mode: set the mode, or remove the retention to keep all history",
            ));
        }
    }

    fn warn(&mut self, name: &str) {
        let Some(flag) = FLAGS.iter().find(|flag| flag.name == name) else {
            return;
        };
        let what = match flag.status {
            Status::Ignored => "ignored: it has no effect in Sternpost",
            Status::Supported | Status::NotApplicable => return,
        };
        self.notices
            .push(ConfigMessage::new(format!("--{name} is {what}")));
    }
}

/// The names of etcd's flags and variables that are set. Their values may be secret.
fn ignored_beside_file(
    line: &BTreeMap<String, String>,
    environment: &[(String, String)],
) -> Vec<String> {
    let flags = line.keys().filter(|name| !is_own(name));
    let variables = environment.iter().filter(|(variable, value)| {
        !value.is_empty() && name_of(variable).is_some_and(|name| !is_own(&name))
    });
    flags
        .map(|name| format!("--{name}"))
        .chain(variables.map(|(variable, _)| variable.clone()))
        .collect()
}

/// Returns the known variable that is most similar to `variable`. Returns `None` if `variable` is
/// itself known, which happens when the caller warns about a variable with an empty value.
fn suggest_variable(variable: &str) -> Option<String> {
    let variables: Vec<String> = FLAGS.iter().map(Flag::variable).collect();
    let near = suggest::closest(variable, variables.iter().map(String::as_str));
    near.filter(|near| *near != variable).map(str::to_owned)
}

/// The flag that a variable sets; `None` for an unknown variable.
fn name_of(variable: &str) -> Option<String> {
    let name = as_flag(variable)?;
    let known = FLAGS
        .iter()
        .any(|flag| flag.name == name && flag.variable() == variable)
        || deprecated::find(&name).is_some();
    known.then_some(name)
}

/// Spells the name of an `ETCD_` variable as that of a flag, which need not exist.
fn as_flag(variable: &str) -> Option<String> {
    let name = variable.strip_prefix("ETCD_")?;
    Some(name.to_lowercase().replace('_', "-"))
}
