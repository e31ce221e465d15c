//! Decides whether the process is a server or the offline tool, and runs the offline tool.
//!
//! The tool has etcdutl's commands, which work on the files of a stopped member, and Sternpost's own,
//! some of which call a running cluster. The module `line` parses the command line, and each command
//! has a file with its flags and implementation.

mod backup;
mod bump;
mod check;
mod cluster;
mod completion;
mod convert;
mod database;
mod defrag;
mod doctor;
mod failure;
mod history;
mod limit;
mod line;
mod log;
mod man;
mod member;
mod migrate;
mod owner;
mod past;
mod print;
mod progress;
mod put_back;
mod refusal;
mod remote;
mod rescue;
mod restore;
mod snapshot;
mod source;
mod top;
mod undo;
mod unlock_etcd;
mod usage;
mod version;

use failure::Failure;
use line::{Command, CommandLine};
use std::{
    ffi::{OsStr, OsString},
    io::{self, Write as _},
    path::Path,
};

/// The program that the process runs as.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// A server: all arguments are flags.
    Server,
    /// The offline tool, with the program name to use in help texts and messages.
    Tool(&'static str),
    /// One of etcd's proxies, which Sternpost does not have.
    Proxy,
}

/// Derives the role from the program name and the first argument. A link named `etcd` or `etcdutl`
/// acts as that program. Under any other name, the process runs as the offline tool if the first
/// argument is one of the tool's commands or a flag that only the tool has.
pub fn role(program: &OsStr, first: Option<&OsStr>) -> Role {
    let name = Path::new(program).file_name().and_then(OsStr::to_str);
    let first = first.and_then(OsStr::to_str);
    match (name.unwrap_or_default(), first) {
        ("etcdutl", _) => Role::Tool("etcdutl"),
        (_, Some("gateway" | "grpc-proxy")) => Role::Proxy,
        ("etcd", _) => Role::Server,
        (_, Some(first)) if line::selects_tool(first) => Role::Tool("sternpost"),
        _ => Role::Server,
    }
}

/// Runs the offline tool; returns the exit code.
pub fn run(program: &'static str, arguments: Vec<OsString>) -> i32 {
    let is_doctor = line::names_command(program, &arguments, "doctor");
    let answered = answer(program, arguments).and_then(|text| {
        let written = io::stdout().write_all(text.as_bytes());
        written.map_err(|error| Failure::Work(format!("can't write the output: {error}")))
    });
    match answered {
        Ok(()) => 0,
        Err(Failure::Findings(text)) => {
            let _ = io::stdout().write_all(text.as_bytes());
            1
        }
        Err(failure) => {
            eprintln!("Error: {}", failure.text());
            // `doctor` reserves exit code 1 for findings.
            if is_doctor { 2 } else { failure.code() }
        }
    }
}

fn answer(program: &'static str, arguments: Vec<OsString>) -> Result<String, Failure> {
    let line = match CommandLine::parse(program, arguments) {
        Ok(line) => line,
        Err(error) => return refusal::explain(program, &error),
    };
    let form = line.write_out.as_str();
    match line.command {
        Some(Command::Snapshot(snapshot)) => match snapshot.command {
            Some(command) => command.run(program, form),
            None => Ok(line::help(program, &["snapshot"])),
        },
        Some(Command::Backup(backup)) => match backup.command {
            Some(command) => command.run(form),
            None => Ok(line::help(program, &["backup"])),
        },
        Some(Command::Cluster(cluster)) => match cluster.command {
            Some(cluster::ClusterCommand::Recover(command)) => command.run().map_err(Failure::work),
            None => Ok(line::help(program, &["cluster"])),
        },
        Some(Command::Limit(limit)) => match limit.command {
            Some(command) => command.run(form),
            None => Ok(line::help(program, &["limit"])),
        },
        Some(Command::History(command)) => command.run(form),
        Some(Command::Undo(command)) => command.run(),
        Some(Command::Top(command)) => command.run(form),
        Some(Command::Usage(command)) => command.run(form),
        Some(Command::Doctor(command)) => command.run(form),
        Some(Command::Hashkv(command)) => command.run(form),
        Some(Command::Defrag(command)) => command.run(),
        Some(Command::Check(command)) => command.run(form),
        Some(Command::Migrate(command)) => command.run(form),
        Some(Command::UnlockEtcd(command)) => command.run(),
        Some(Command::Version(command)) => Ok(command.run()),
        Some(Command::Completion(command)) => Ok(command.run(&mut line::definition(program))),
        Some(Command::WriteManPages(command)) => command.run(line::definition("sternpost")),
        None => Ok(line::help(program, &[])),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_and_the_first_argument_select_the_role() {
        let table = [
            ("/usr/bin/etcd", None, Role::Server),
            ("etcd", Some("snapshot"), Role::Server),
            ("etcd", Some("gateway"), Role::Proxy),
            ("/opt/etcdutl", Some("snapshot"), Role::Tool("etcdutl")),
            ("etcdutl", None, Role::Tool("etcdutl")),
            ("sternpost", Some("--name"), Role::Server),
            ("sternpost", Some("--help"), Role::Server),
            ("sternpost", None, Role::Server),
            ("./sternpost", Some("hashkv"), Role::Tool("sternpost")),
            ("sternpost", Some("help"), Role::Tool("sternpost")),
            ("sternpost", Some("-wjson"), Role::Tool("sternpost")),
            (
                "sternpost",
                Some("--write-out=json"),
                Role::Tool("sternpost"),
            ),
            ("sternpost", Some("--timeout"), Role::Tool("sternpost")),
            ("sternpost", Some("grpc-proxy"), Role::Proxy),
        ];
        for (program, first, expected) in table {
            let found = role(program.as_ref(), first.map(OsStr::new));
            assert_eq!(found, expected, "{program} {first:?}");
        }
    }
}
