//! The command line of the offline tool: its commands and its global flags. As in etcdutl, flags
//! follow Go's syntax rules.
//!
//! clap parses the command line and writes the help texts. [`definition`] adds Go's rules: a
//! boolean flag accepts `=false`, a value may begin with a dash, and the last value of a repeated
//! flag wins.

use super::{
    backup::Backup,
    check::Check,
    cluster::Cluster,
    completion::Completion,
    defrag::Defrag,
    doctor::Doctor,
    history::History,
    limit::Limit,
    man::WriteManPages,
    migrate::Migrate,
    snapshot,
    source::{boolean, given},
    top::Top,
    undo::Undo,
    unlock_etcd::UnlockEtcd,
    usage::Usage,
    version::Version,
};
use clap::{
    Arg, ArgAction, CommandFactory as _, FromArgMatches as _, Parser, Subcommand,
    parser::ValueSource,
};
use std::ffi::OsString;
use sternpost_config::InMixedMode;

/// The heading of flags that all commands take.
const GLOBAL: &str = "Global options";

/// These commands work with files, backups and running clusters; for keys and users, use etcdctl.
#[derive(Debug, Parser)]
#[command(after_help = "\
Examples:
  {bin} snapshot status backup.db
  {bin} snapshot restore backup.db --name m1 --data-dir /var/lib/etcd
  {bin} help snapshot restore")]
pub struct CommandLine {
    /// Output format: simple (for people), table, fields (one line per field) or json
    #[arg(
        short,
        long,
        global = true,
        help_heading = GLOBAL,
        value_name = "FORMAT",
        default_value = "simple"
    )]
    pub write_out: String,
    /// Accepted for compatibility with etcdutl and ignored: the commands fail at once on a locked
    /// file instead of waiting
    #[arg(long = "timeout", global = true, help_heading = GLOBAL, value_name = "DURATION")]
    _timeout: Option<String>,
    /// The command; without one, the help text is printed.
    #[command(subcommand)]
    pub command: Option<Command>,
}

/// A command of the offline tool.
#[derive(Debug, Subcommand)]
pub enum Command {
    Snapshot(snapshot::Snapshot),
    Backup(Backup),
    Cluster(Cluster),
    // `undo` and `unlock-etcd` start with the same letter.
    #[command(alias = "u")]
    Usage(Usage),
    Doctor(Doctor),
    Top(Top),
    Limit(Limit),
    History(History),
    Undo(Undo),
    Hashkv(snapshot::HashKv),
    // etcdutl accepts `d` for `defrag`. Without this alias, `d` would be ambiguous, because
    // `doctor` also starts with it.
    #[command(alias = "d")]
    Defrag(Defrag),
    Check(Check),
    Migrate(Migrate),
    UnlockEtcd(UnlockEtcd),
    Version(Version),
    Completion(Completion),
    WriteManPages(WriteManPages),
}

impl CommandLine {
    /// Parses the arguments after the program's name. If the arguments ask for help, clap returns
    /// the help text as an error.
    pub fn parse(program: &'static str, arguments: Vec<OsString>) -> Result<Self, clap::Error> {
        let matches = definition(program).try_get_matches_from(arguments)?;
        let mut line = Self::from_arg_matches(&matches)?;
        if matches!(
            line.command,
            Some(
                Command::Usage(_)
                    | Command::Doctor(_)
                    | Command::Top(_)
                    | Command::Limit(_)
                    | Command::History(_)
            )
        ) && matches.value_source("write_out") == Some(ValueSource::DefaultValue)
            && let Some(form) = given(&None, "ETCDCTL_WRITE_OUT")
        {
            line.write_out = form;
        }
        Ok(line)
    }
}

/// The command line as a clap command.
pub fn definition(program: &'static str) -> clap::Command {
    with_go_flag_syntax(CommandLine::command())
        .mut_subcommands(|command| with_mixed_mode_notes(command, ""))
        .name(program)
        .bin_name(program)
        .no_binary_name(true)
        .infer_subcommands(true)
        .args_override_self(true)
}

/// Whether the first argument of `sternpost` selects the offline tool instead of the server.
pub fn selects_tool(first: &str) -> bool {
    let is_flag = |flag: &str| first == flag || first.starts_with(&format!("{flag}="));
    let is_command = |command: &clap::Command| command.get_name() == first;
    first == "help"
        || first.starts_with("-w")
        || is_flag("--write-out")
        || is_flag("--timeout")
        || CommandLine::command().get_subcommands().any(is_command)
}

/// Whether the arguments select the command `name`, even if the rest of the command line is
/// invalid.
pub fn names_command(program: &'static str, arguments: &[OsString], name: &str) -> bool {
    let matches = definition(program)
        .ignore_errors(true)
        .try_get_matches_from(arguments);
    matches.is_ok_and(|matches| matches.subcommand_name() == Some(name))
}

/// The help text of a command, with the program's name in its examples.
pub fn help(program: &'static str, command: &[&str]) -> String {
    let arguments = command.iter().chain(&["--help"]).map(OsString::from);
    let printed = definition(program).try_get_matches_from(arguments);
    printed.map_or_else(|text| named(program, &text), |_| String::new())
}

/// Renders a clap error or help text, with `{bin}` replaced by the program's name.
pub fn named(program: &str, text: &clap::Error) -> String {
    text.to_string().replace("{bin}", program)
}

/// `parents` has the names of the commands above this one, each followed by a space.
fn with_mixed_mode_notes(mut command: clap::Command, parents: &str) -> clap::Command {
    let name = format!("{parents}{}", command.get_name());
    let note = InMixedMode::note(&name);
    let about = command.get_about().cloned().unwrap_or_default();
    if let Some(long_about) = command.get_long_about().cloned() {
        command = command.long_about(format!("{long_about}{note}"));
    }
    command
        .about(format!("{about}{note}"))
        .mut_subcommands(|below| with_mixed_mode_notes(below, &format!("{name} ")))
}

fn with_go_flag_syntax(command: clap::Command) -> clap::Command {
    let flag = |arg: Arg| match arg.get_action() {
        ArgAction::SetTrue => arg
            .action(ArgAction::Set)
            .num_args(0..=1)
            .require_equals(true)
            .default_value("false")
            .default_missing_value("true")
            .hide_default_value(true)
            .value_name("true|false")
            .value_parser(boolean),
        ArgAction::Set if arg.get_long().is_some() => arg.allow_hyphen_values(true),
        _ => arg,
    };
    command.mut_args(flag).mut_subcommands(with_go_flag_syntax)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(spelling: &str) -> Result<CommandLine, clap::Error> {
        CommandLine::parse("etcdutl", spelling.split(' ').map(OsString::from).collect())
    }

    #[test]
    fn the_definition_is_consistent() {
        definition("sternpost").debug_assert();
    }

    #[test]
    fn a_long_help_says_that_mixed_mode_refuses_the_command() {
        assert!(help("sternpost", &["limit", "set"]).contains("[refused in mixed mode]"));
    }

    #[test]
    fn flags_are_accepted_in_any_position() {
        for spelling in [
            "migrate --from a --now -w json",
            "-wjson migrate --from=a --now=true",
            "--write-out=json --timeout 1s migrate --now=T --from b --from a",
            "-w=json migr --now --from a",
        ] {
            let line = parse(spelling).unwrap();
            assert_eq!(line.write_out, "json", "{spelling}");
            let Some(Command::Migrate(migrate)) = line.command else {
                panic!("{spelling} is another command")
            };
            assert_eq!((migrate.from.as_deref(), migrate.now), (Some("a"), true));
        }
        let Some(Command::Migrate(off)) = parse("migrate --now=false --from -a").unwrap().command
        else {
            panic!("it is another command")
        };
        assert_eq!((off.from.as_deref(), off.now), (Some("-a"), false));
    }

    #[test]
    fn every_command_has_help_examples_and_a_rule_for_mixed_mode() {
        let mut open = vec![(vec![], definition("sternpost"))];
        while let Some((path, command)) = open.pop() {
            let text = help("sternpost", &path);
            assert!(text.contains("Examples:\n  sternpost "), "{path:?}: {text}");
            assert!(!text.contains("{bin}"), "{text}");
            // The summary is an imperative that fits on its line of the overview.
            let summary = command.get_about().unwrap().to_string();
            let is_imperative = !summary.split([' ', ',']).next().unwrap().ends_with('s');
            assert!(
                path.is_empty() || is_imperative && summary.len() <= 81,
                "{summary}"
            );
            let rule = InMixedMode::of(&path.join(" "));
            assert!(rule.is_some() || command.has_subcommands(), "{path:?}");
            let flags = command.get_arguments().filter(|arg| !arg.is_hide_set());
            for flag in flags {
                assert!(flag.get_help().is_some(), "{path:?} {}", flag.get_id());
            }
            for below in command.get_subcommands() {
                let name: &'static str = String::leak(below.get_name().to_owned());
                open.push(([&path[..], &[name]].concat(), below.clone()));
            }
        }
    }
}
