//! An operator who does what `sternpost check` and `sternpost snapshot restore` print.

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

    /// Runs a command line that must succeed.
    pub fn run(&self, line: &str) -> ToolOutput {
        let output = self.shell(line);
        assert_eq!(output.code, 0, "{line}: {output:?}");
        output
    }

    /// Runs a line of `etcdctl` through a member.
    pub fn etcdctl(&self, nth: usize, line: &str) {
        let endpoint = self.hosts.endpoint(nth);
        self.run(&format!(
            "etcdctl {line} --endpoints {endpoint} --dial-timeout 60s --command-timeout 60s"
        ));
    }

    /// Runs a command line that must succeed, and whose clients use the first member.
    pub fn script(&self, line: &str) -> ToolOutput {
        let endpoint = self.hosts.endpoint(0);
        self.run(&format!(
            "export ETCDCTL_ENDPOINTS={endpoint} ETCDCTL_DIAL_TIMEOUT=60s ETCDCTL_COMMAND_TIMEOUT=60s && {line}"
        ))
    }

    /// Follows printed steps, and returns the hosts that it has started. Of several histories, it
    /// takes the first.
    pub fn follow(&mut self, printed: &str) -> Vec<usize> {
        let Some((_, steps)) = printed.split_once("\n\n") else {
            // Like etcdutl, the restore of a single member's snapshot only names its result.
            assert_eq!(self.members.len(), 1, "no steps in {printed}");
            let dir = printed.split_whitespace().next_back().unwrap_or_default();
            let started = self.follow(&format!("\n\nThe restored member\n  start m0 on {dir}"));
            // It also keeps the file's alarms.
            self.script("etcdctl alarm disarm");
            return started;
        };
        let is_restored = steps.starts_with("The restored member");
        let mut started = Vec::new();
        for line in steps.lines() {
            let line = self.for_new_hosts(line);
            match line.split(' ').collect::<Vec<_>>()[..] {
                ["", "", "sternpost", "snapshot", "restore", ..] => {
                    let printed = self.run(&line).errors;
                    return self.follow(&printed);
                }
                ["", "", "etcdctl", ..] | ["Once", "the", "cluster", ..]
                    if self.joins && is_restored => {}
                ["", "", "etcdctl", ..] if self.joins => {}
                ["", "", "etcdctl", ..] => self.change_members(&line, started[0]),
                ["", "", "start", name, "on", ref place @ ..] => {
                    let nth = host_of(name);
                    match place {
                        ["an", "empty", "directory"] => self.hosts.wipe(nth),
                        _ if self.hosts.path(place[0]) == self.hosts.volume(nth) => {}
                        _ => self.hosts.put_volume(nth, &self.hosts.path(place[0])),
                    }
                    started.push(nth);
                    if is_restored {
                        self.start_among(nth, "existing", &started)
                    } else {
                        self.start(nth, "existing")
                    }
                    // `member add` has printed the list, which holds only until the next addition.
                    if is_restored && !self.joins {
                        self.read(nth);
                    }
                }
                ["Once", "the", "cluster", ..] => drop(self.read(started[0])),
                _ => assert!(!line.starts_with(' '), "an unknown step: {line}"),
            }
        }
        assert_eq!(started.len(), self.members.len(), "{printed}");
        started
    }

    /// Puts new hosts in the place of the lost ones.
    fn for_new_hosts(&self, line: &str) -> String {
        self.lost
            .iter()
            .fold(line.to_owned(), |line, (&lost, &new)| {
                let [from, to] = [lost, new].map(|nth| self.hosts.peer_urls(nth..nth + 1));
                line.replace(&from, &to)
                    .replace(&format!(" m{lost} "), &format!(" m{new} "))
            })
    }

    /// An attempt that has timed out may have had its effect.
    pub fn change_members(&self, line: &str, nth: usize) {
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
    name[1..]
        .parse()
        .expect("members are named m0, m1 and so on")
}
