//! `completion SHELL`: prints a completion script.

use clap::Args;
use clap_complete::{Shell, generate};

/// Print a shell completion script for commands and flags
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  {bin} completion bash > /etc/bash_completion.d/{bin}
  {bin} completion zsh > \"${fpath[1]}/_{bin}\"
  {bin} completion fish > ~/.config/fish/completions/{bin}.fish
  {bin} completion powershell | Out-String | Invoke-Expression

For the current bash session only: source <({bin} completion bash)")]
pub struct Completion {
    /// The shell that the script is for
    shell: Shell,
}

impl Completion {
    /// Generates the completion script for a clap command.
    pub fn run(&self, line: &mut clap::Command) -> String {
        let name = line.get_name().to_owned();
        let mut script = Vec::new();
        generate(self.shell, line, name, &mut script);
        String::from_utf8_lossy(&script).into_owned()
    }
}
