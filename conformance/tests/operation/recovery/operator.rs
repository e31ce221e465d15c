//! An operator who runs `sternpost check`, and then does what it prints.

use super::{hosts::poll, site::Site};
use std::path::Path;
use sternpost_conformance::{
    binaries,
    command::{self, ToolOutput},
};

impl Site {
    /// Runs a command line in the site's directory.
    pub fn shell(&self, line: &str) -> ToolOutput {
        let script = format!(
            r#"sternpost() {{ '{}' "$@"; }}; etcdctl() {{ '{}' "$@"; }}; cd '{}' && {line}"#,
            binaries::sternpost().display(),
            binaries::etcdctl().display(),
            self.hosts.path("")
        );
        command::run(Path::new("sh"), &["-c", &script])
    }

    /// Follows the steps that `check` has printed. Of several histories, it takes the first.
    pub fn follow(&mut self, printed: &str) {
        let (_, steps) = printed
            .split_once("\n\n")
            .unwrap_or_else(|| panic!("no steps in {printed}"));
        let (mut restored, mut started) = (Vec::new(), Vec::new());
        for line in steps.lines() {
            match line.split(' ').collect::<Vec<_>>()[..] {
                ["", "", "sternpost", "check", ..] => return self.follow(&self.shell(line).errors),
                ["", "", "sternpost", ref words @ ..] => {
                    let output = self.shell(line);
                    assert_eq!(output.code, 0, "{printed}{}", output.errors);
                    let value = |flag| {
                        words
                            .windows(2)
                            .find(|it| it[0] == flag)
                            .expect("it is set")[1]
                    };
                    restored.push((
                        host_of(value("--name")),
                        self.hosts.path(value("--data-dir")),
                    ));
                }
                ["", "", "etcdctl", ..] if self.joins => {}
                ["", "", "etcdctl", ..] => self.change_members(line, started[0]),
                ["", "", "start", name, "on", ref place @ ..] => {
                    let nth = host_of(name);
                    match place {
                        ["an", "empty", "directory"] => self.hosts.wipe(nth),
                        _ => self.hosts.put_volume(nth, place[0]),
                    }
                    self.start(nth, "existing");
                    started.push(nth);
                }
                ["Once", "the", "cluster", ..] => drop(self.read(started[0])),
                _ => assert!(!line.starts_with(' '), "an unknown step: {line}"),
            }
        }
        assert_eq!(
            restored.len() + started.len(),
            self.members.len(),
            "{printed}"
        );
        for (nth, dir) in restored {
            self.hosts.put_volume(nth, &dir);
            self.start(nth, "new");
        }
    }

    /// An attempt that has timed out may have had its effect.
    fn change_members(&self, line: &str, nth: usize) {
        poll(line, || {
            let output = self.shell(&format!("{line} --endpoints {}", self.hosts.endpoint(nth)));
            output.code == 0
                || ["member not found", "already exists"]
                    .iter()
                    .any(|it| output.errors.contains(it))
        });
    }
}

fn host_of(name: &str) -> usize {
    name[1..].parse().expect("members are named m0, m1 and m2")
}
