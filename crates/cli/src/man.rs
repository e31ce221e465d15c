//! `write-man-pages DIRECTORY`: writes the manual pages, which have the same content as `--help`.

use super::failure::Failure;
use clap::{Args, Command};
use clap_mangen::{
    Man,
    roff::{Roff, bold, roman},
};
use std::{fs, io, path::PathBuf};
use sternpost_config::version::VERSION;

const PROGRAM: &str = "sternpost";

/// Write the manual pages of the server and of each command
#[derive(Args, Debug)]
#[command(after_help = "Examples:\n  {bin} write-man-pages ~/.local/share/man/man1")]
pub struct WriteManPages {
    /// The directory for the pages, which is created if it is missing
    directory: PathBuf,
}

impl WriteManPages {
    /// Writes `sternpost.1`, and a page for each command of `line`.
    pub fn run(&self, line: Command) -> Result<String, Failure> {
        self.write(line).map_err(|error| {
            let directory = self.directory.display();
            Failure::Work(format!(
                "can't write the manual pages to {directory}: {error}"
            ))
        })?;
        Ok(String::new())
    }

    fn write(&self, line: Command) -> io::Result<()> {
        let mut line = line.disable_help_subcommand(true);
        line.build();
        fs::create_dir_all(&self.directory)?;
        fs::write(self.directory.join("sternpost.1"), server_page(&line)?)?;
        let mut open: Vec<&Command> = line.get_subcommands().collect();
        while let Some(command) = open.pop() {
            let name = manual(command).get_filename();
            fs::write(self.directory.join(name), command_page(command)?)?;
            open.extend(command.get_subcommands());
        }
        Ok(())
    }
}

fn manual(command: &Command) -> Man {
    // clap_mangen would join the lines of the examples.
    Man::new(command.clone().after_help(None::<&'static str>))
        .date(VERSION)
        .source("Sternpost")
}

fn server_page(line: &Command) -> io::Result<Vec<u8>> {
    let (manual, mut page, mut text) = (manual(line), Vec::new(), Roff::new());
    manual.render_title(&mut page)?;
    text.control("SH", ["NAME"]);
    text.text([roman("sternpost - a server for etcd's v3 API")]);
    let help = sternpost_config::help();
    let (usage, flags) = help.split_once("\n\n").unwrap_or((&help, ""));
    verbatim(&mut text, "SYNOPSIS", usage.trim_start_matches("Usage:\n"));
    text.control("SH", ["OPTIONS"]);
    for paragraph in flags.split("\n\n") {
        options(&mut text, paragraph);
    }
    text.to_writer(&mut page)?;
    manual.render_subcommands_section(&mut page)?;
    Ok(page)
}

/// Formats a paragraph of the server's help: either a heading with its flags, or an explanation.
fn options(text: &mut Roff, paragraph: &str) {
    let is_flag = |line: &str| line.starts_with("  --") && line.contains(" '");
    match paragraph.split_once(":\n") {
        Some((heading, flags)) if flags.lines().next().is_some_and(is_flag) => {
            text.control("SS", [heading]);
            for line in flags.lines() {
                if is_flag(line) {
                    text.control("TP", []).text([bold(line.trim())]);
                } else {
                    text.text([roman(line.trim())]).control("br", []);
                }
            }
        }
        _ => unfilled(text.control("PP", []), paragraph),
    }
}

fn command_page(command: &Command) -> io::Result<Vec<u8>> {
    let (mut page, mut text) = (Vec::new(), Roff::new());
    manual(command).render(&mut page)?;
    if let Some(notes) = command.get_after_help() {
        verbatim(
            &mut text,
            "USAGE",
            &notes.to_string().replace("{bin}", PROGRAM),
        );
    }
    text.control("SH", ["SEE ALSO"]);
    text.text([bold(PROGRAM), roman("(1)")]);
    text.to_writer(&mut page)?;
    Ok(page)
}

fn verbatim(text: &mut Roff, heading: &str, lines: &str) {
    unfilled(text.control("SH", [heading]), lines);
}

/// Appends lines whose breaks and indentation are kept.
fn unfilled(text: &mut Roff, lines: &str) {
    text.control("nf", []);
    for line in lines.lines() {
        text.text([roman(line)]);
    }
    text.control("fi", []);
}
