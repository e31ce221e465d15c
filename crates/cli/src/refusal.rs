//! Converts clap's errors into etcdutl's messages and exit codes.
//!
//! Messages name flags and commands, but never repeat a value, because it may be a password.

use super::{
    failure::Failure,
    line::{definition, named},
};
use clap::error::{ContextKind, ContextValue, ErrorKind};
use std::error::Error as _;
use sternpost_config::closest;

/// For these commands, a wrong number of arguments gives exit code 128 instead of 1. That matches
/// etcdutl, which checks their argument count after parsing rather than in the parser.
const CHECKED_LATE: [&str; 3] = ["snapshot status", "snapshot restore", "check"];

/// Returns the help text if it was requested, and otherwise the reason why the command line is
/// invalid.
pub fn explain(program: &str, error: &clap::Error) -> Result<String, Failure> {
    if matches!(error.kind(), ErrorKind::DisplayHelp) {
        return Ok(named(program, error));
    }
    // clap's errors about invalid values don't name the command.
    let command = Some(command(error)).filter(|command| !command.is_empty());
    let command = command.unwrap_or_else(|| program.to_owned());
    let hint = format!("\nRun '{command} --help' for usage.");
    let command = command.split_once(' ').map_or("", |(_, below)| below);
    if is_positional_error(error) {
        let text = format!("{command} {}{hint}", expected_arguments(command));
        return Err(if CHECKED_LATE.contains(&command) {
            Failure::Arguments(text)
        } else {
            Failure::Work(text)
        });
    }
    Err(Failure::Work(reason(program, error) + &hint))
}

fn expected_arguments(command: &str) -> &'static str {
    let all = definition("");
    let found = command
        .split(' ')
        .try_fold(&all, |above, name| above.find_subcommand(name));
    match found.and_then(|it| it.get_positionals().next()) {
        None => "takes only flags",
        Some(_) if command == "check" => "requires a data directory or --backup-url",
        Some(_) if command == "snapshot restore" => "requires at least one argument",
        Some(argument) if argument.is_required_set() || CHECKED_LATE.contains(&command) => {
            "requires exactly one argument"
        }
        Some(_) => "takes at most one argument",
    }
}

/// Extracts the names of the program and the command from the usage text in clap's error.
fn command(error: &clap::Error) -> String {
    let usage = error.get(ContextKind::Usage).map(ToString::to_string);
    let usage = usage.unwrap_or_default();
    let words = usage.trim_start_matches("Usage:").split_whitespace();
    let names = words.take_while(|word| word.starts_with(|c: char| c.is_ascii_alphabetic()));
    names.collect::<Vec<_>>().join(" ")
}

/// Whether the number of positional arguments is wrong.
fn is_positional_error(error: &clap::Error) -> bool {
    let names = context(error, ContextKind::InvalidArg);
    match error.kind() {
        ErrorKind::MissingRequiredArgument => names.iter().all(|name| name.starts_with('<')),
        ErrorKind::UnknownArgument => names.iter().all(|name| !name.starts_with('-')),
        ErrorKind::TooManyValues | ErrorKind::WrongNumberOfValues => true,
        _ => false,
    }
}

fn reason(program: &str, error: &clap::Error) -> String {
    let names = context(error, ContextKind::InvalidArg);
    let flag = names.first().map_or("", |name| without_value(name));
    let value = context(error, ContextKind::InvalidValue).concat();
    match error.kind() {
        ErrorKind::UnknownArgument if flag.starts_with("--") => {
            // clap also suggests a long name that only shares some letters with the flag.
            let names = context(error, ContextKind::SuggestedArg);
            let names = names.iter().map(|name| name.trim_start_matches('-'));
            let near = closest(flag.trim_start_matches('-'), names);
            let near = near.map_or_else(String::new, |near| format!(": did you mean --{near}?"));
            format!("unknown flag: {flag}{near}")
        }
        ErrorKind::UnknownArgument => format!(
            "unknown shorthand flag: '{}': long flags begin with two dashes",
            flag.trim_start_matches('-')
        ),
        ErrorKind::MissingRequiredArgument => {
            let names = names.iter().map(|name| without_value(name));
            let names = names.map(|name| format!("{:?}", name.trim_start_matches('-')));
            let names = names.collect::<Vec<_>>().join(", ");
            format!("required flag(s) {names} not set")
        }
        ErrorKind::InvalidValue if value.is_empty() => format!("flag needs an argument: {flag}"),
        ErrorKind::InvalidValue => {
            let values = context(error, ContextKind::ValidValue).join(", ");
            format!("invalid argument {value:?}: it must be one of {values}")
        }
        ErrorKind::ValueValidation => {
            let why = error.source().map(|why| format!(": {why}"));
            let why = why.unwrap_or_default();
            format!("invalid argument {value:?} for {flag:?} flag{why}")
        }
        ErrorKind::ArgumentConflict => {
            let others = context(error, ContextKind::PriorArg);
            let other = others
                .first()
                .map_or("the other arguments", |name| without_value(name));
            format!("{flag} can't be combined with {other}: leave one of them out")
        }
        ErrorKind::InvalidSubcommand => {
            let word = context(error, ContextKind::InvalidSubcommand).concat();
            let near = context(error, ContextKind::SuggestedSubcommand);
            let near = match near.first() {
                Some(near) => format!(": did you mean {near:?}?"),
                None => String::new(),
            };
            format!("unknown command {word:?} for {program:?}{near}")
        }
        kind => kind.as_str().unwrap_or("invalid arguments").to_owned(),
    }
}

/// Strips the placeholder from a flag as clap prints it: `--rev <REVISION>` becomes `--rev`.
fn without_value(flag: &str) -> &str {
    flag.split([' ', '[']).next().unwrap_or(flag)
}

fn context(error: &clap::Error, kind: ContextKind) -> Vec<String> {
    match error.get(kind) {
        Some(ContextValue::String(text)) => vec![text.clone()],
        Some(ContextValue::Strings(texts)) => texts.clone(),
        _ => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::{super::line::CommandLine, *};
    use std::ffi::OsString;

    fn refused(spelling: &str) -> Failure {
        let words = spelling.split_whitespace().map(OsString::from).collect();
        let error = CommandLine::parse("etcdutl", words).unwrap_err();
        explain("etcdutl", &error).unwrap_err()
    }

    #[test]
    fn usage_errors_match_etcdutl() {
        for (spelling, why) in [
            ("--other", "unknown flag: --other"),
            ("undo 5 --dry-run", "unknown flag: --dry-run\n"),
            (
                "undo 5 --prefx",
                "unknown flag: --prefx: did you mean --prefix?",
            ),
            ("-x", "unknown shorthand flag: 'x'"),
            ("hashkv f --rev", "flag needs an argument: --rev"),
            (
                "hashkv f --rev=x",
                "invalid argument \"x\" for \"--rev\" flag: ",
            ),
            (
                "migrate --now=x",
                "invalid argument \"x\" for \"--now\" flag: it must be",
            ),
            ("defrag", "required flag(s) \"data-dir\" not set"),
            ("hashkv", "hashkv requires exactly one argument"),
            (
                "snapshot restore b --at-revision 5 --at-time 2026-01-01T00:00:00Z",
                "--at-revision can't be combined with --at-time",
            ),
            ("doctor a:1", "doctor takes only flags"),
            ("usage a b", "usage takes at most one argument"),
            ("hashkv a b", "hashkv requires exactly one argument"),
            ("completion", "completion requires exactly one argument"),
            (
                "completion tcsh",
                "invalid argument \"tcsh\": it must be one of bash, ",
            ),
            (
                "snapshto",
                "unknown command \"snapshto\" for \"etcdutl\": did you mean \"snapshot\"?",
            ),
        ] {
            let failure = refused(spelling);
            assert!(failure.text().starts_with(why), "{}", failure.text());
            assert_eq!(failure.code(), 1, "{spelling}");
        }
        for spelling in ["snapshot status", "snapshot status a b"] {
            let failure = refused(spelling);
            assert!(failure.text().contains(" requires exactly one argument"));
            assert_eq!(failure.code(), 128, "{spelling}");
        }
        assert_eq!(refused("check").code(), 128);
        assert_eq!(refused("snapshot restore").code(), 128);
        let usage = "\nRun 'etcdutl snapshot status --help' for usage.";
        assert!(refused("snapshot status --rev 5").text().ends_with(usage));
    }

    #[test]
    fn errors_do_not_quote_passwords() {
        for spelling in [
            "migrate --passwrd=hunter2",
            "migrate -phunter2",
            "snapshot status --password hunter2",
            "snapshot status a hunter2",
            "--password=hunter2 migrate",
            "--user root:hunter2 migrate",
        ] {
            let text = refused(spelling).text().to_owned();
            assert!(!text.contains("hunter2"), "{text}");
        }
    }
}
