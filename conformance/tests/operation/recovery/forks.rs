//! One table of forks, for everything that compares two copies of the data.
//!
//! All copies continue `base`, so they repeat each other's terms, indexes and revisions. Each exists
//! as the voter's directory, a snapshot file and a backup, and the older ones as a standby's
//! directory too.

use super::hosts::poll;
use super::site::Site;
use std::collections::BTreeMap;
use sternpost_conformance::{binaries, command::ToolOutput, size};

/// The name of a copy, the copy that it continues, and the changes since then.
const COPIES: [(&str, &str, &str); 7] = [
    ("base", "", "etcdctl put a 0 && etcdctl lease grant 9000"),
    ("keys", "base", "etcdctl put a 1"),
    ("users", "base", "etcdctl user add ann --no-password"),
    ("leases", "base", "etcdctl lease grant 9000"),
    (
        "long",
        "base",
        "etcdctl put a 2 && etcdctl put a 3 && etcdctl put b 4",
    ),
    (
        "compacted",
        "long",
        "etcdctl put a 5 && etcdctl compact 6 --physical",
    ),
    (
        "changed",
        "long",
        "etcdctl role add reader && etcdctl lease revoke $(etcdctl lease list | tail -1)",
    ),
];

/// Each newer copy, and the older ones that it is compared with. It contains only `base`.
const TABLE: [(&str, &[&str]); 3] = [
    ("long", &["keys", "users", "leases", "base"]),
    ("compacted", &["keys", "users", "leases", "base"]),
    ("changed", &["base"]),
];

/// The server that writes the copies.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Writer {
    ThisBuild,
    /// Its directories have the IDs of terms, but its snapshots and backups don't.
    PreviousRelease,
    Etcd,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Form {
    Directory,
    File,
    Backups,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Verdict {
    /// The caller goes on with the newer copy.
    Contains,
    /// It stops, and leaves the choice to the operator.
    Asks,
    Other,
}

struct Table {
    site: Site,
    writer: Writer,
    revisions: BTreeMap<&'static str, i64>,
    failures: Vec<String>,
}

#[test]
fn every_caller_tells_forks_from_older_copies() {
    Table::run(Writer::ThisBuild);
}

#[test]
#[ignore = "long: make conformance"]
fn every_caller_sees_the_forks_of_the_previous_release() {
    Table::run(Writer::PreviousRelease);
}

#[test]
#[ignore = "long: make conformance"]
fn every_caller_sees_the_forks_of_etcd() {
    Table::run(Writer::Etcd);
}

impl Writer {
    /// Members don't compare the histories that they have taken over from etcd.
    fn has_standby(self) -> bool {
        self != Self::Etcd
    }
}

impl Form {
    fn path(self, copy: &str) -> String {
        match self {
            Self::Directory => copy.to_owned(),
            Self::File => format!("{copy}.db"),
            Self::Backups => format!("{copy}.backups"),
        }
    }
}

impl Table {
    fn run(writer: Writer) {
        let mut table = Self {
            site: Site::new(1),
            writer,
            revisions: BTreeMap::new(),
            failures: Vec::new(),
        };
        match writer {
            Writer::ThisBuild => {}
            Writer::PreviousRelease => table.site.hosts.program = binaries::previous_release(),
            Writer::Etcd => table.site.etcd = vec![0],
        }
        COPIES.into_iter().for_each(|copy| table.write(copy));
        table.site.etcd.clear();
        table.site.hosts.program = binaries::sternpost();
        for (newer, all_older) in TABLE {
            for older in all_older {
                table.compare_offline(older, newer);
                // Backups that record no terms are assumed to continue the earlier ones of their
                // timeline.
                if writer == Writer::ThisBuild || *older == "base" {
                    table.choose_backup(older, newer);
                }
            }
            table
                .site
                .hosts
                .put_volume(0, &table.site.hosts.path(newer));
            table.site.start_all();
            table.site.read(0);
            for older in all_older.iter().filter(|_| writer.has_standby()) {
                table.guard(older, newer);
            }
            table.lose_quorum();
            all_older
                .iter()
                .for_each(|older| table.recover(older, newer));
        }
        assert!(table.failures.is_empty(), "{}", table.failures.join("\n"));
    }

    fn write(&mut self, (name, parent, changes): (&'static str, &str, &str)) {
        let is_older = TABLE.iter().any(|(_, older)| older.contains(&name));
        let has_standby = is_older && self.writer.has_standby();
        let site = &mut self.site;
        if !parent.is_empty() {
            site.hosts.put_volume(0, &site.hosts.path(parent));
        }
        site.start_all();
        site.read(0);
        if has_standby {
            match parent {
                "" => {
                    let url = site.hosts.peer_urls(1..2);
                    site.change_members(
                        &format!("etcdctl member add m1 --learner --peer-urls {url}"),
                        0,
                    );
                }
                _ => site.hosts.put_volume(1, &site.hosts.path("base.standby")),
            }
            site.start_among(1, "existing", &[0, 1]);
            poll("the standby is ready", || {
                site.script("etcdctl member list").answer.contains(", m1,")
            });
        }
        let program = site.hosts.program.display();
        site.script(&format!(
            "{changes} && etcdctl snapshot save {name}.db && '{program}' backup save --url {name}.backups"
        ));
        self.revisions.insert(name, site.header(0).revision);
        if has_standby {
            poll("the standby has the changes", || has_caught_up(site));
            site.hosts.stop(1);
            site.run(&format!("mv volume1 {name}.standby"));
        }
        site.hosts.stop(0);
        site.run(&format!("mv volume0 {name}"));
    }

    /// Without the IDs of terms, only the content can prove that one copy contains the other.
    fn permitted(&self, older: &str, newer: &str, forms: [Form; 2]) -> &'static [Verdict] {
        let has_ids = match self.writer {
            Writer::ThisBuild => true,
            Writer::PreviousRelease => forms == [Form::Directory; 2],
            Writer::Etcd => false,
        };
        match (older, newer) {
            ("keys" | "users" | "leases", _) => &[Verdict::Asks],
            _ if has_ids => &[Verdict::Contains],
            (_, "long") if !forms.contains(&Form::Backups) => &[Verdict::Contains],
            (_, "compacted" | "changed") if forms == [Form::File; 2] => &[Verdict::Asks],
            // A log may lead through the older state, and a backup may not be read.
            _ => &[Verdict::Contains, Verdict::Asks],
        }
    }

    fn judge(&mut self, pair: [&str; 2], forms: [Form; 2], verdict: Verdict, evidence: &str) {
        if !self.permitted(pair[0], pair[1], forms).contains(&verdict) {
            self.failures
                .push(format!("{pair:?} as {forms:?}: {verdict:?}: {evidence}"));
        }
    }

    /// Judges a command that names the revision that it has chosen, and prints `question` otherwise.
    fn judge_command(&mut self, pair: [&str; 2], forms: [Form; 2], line: &str, question: &str) {
        let ToolOutput { code, errors, .. } = self.site.shell(line);
        let revision = self.revisions[pair[1]];
        let is_choice = |line: &str| {
            line.starts_with(&format!("restored revision {revision} from"))
                || line.starts_with(&format!("The newest data is in {}", pair[1]))
        };
        let is_silent = !["keep a copy", "--raise-revision"]
            .iter()
            .any(|it| errors.contains(it));
        let verdict = match code {
            0 if is_silent && errors.lines().any(is_choice) => Verdict::Contains,
            1 if errors.contains(question) => Verdict::Asks,
            _ => Verdict::Other,
        };
        self.judge(pair, forms, verdict, &format!("{line}\n{errors}"));
        self.site.run("rm -rf restored");
    }

    /// `check` and `snapshot restore`.
    fn compare_offline(&mut self, older: &str, newer: &str) {
        let pairs = [
            [Form::Directory, Form::Directory],
            [Form::File, Form::File],
            [Form::Backups, Form::Directory],
            [Form::File, Form::Directory],
            [Form::Directory, Form::File],
            [Form::Directory, Form::Backups],
        ];
        for forms in pairs.into_iter().take(size(3, pairs.len())) {
            let paths = [forms[0].path(older), forms[1].path(newer)];
            let flagged = paths.clone().map(|path| {
                if path.ends_with(".backups") {
                    format!("--backup-url {path}")
                } else {
                    path
                }
            });
            for line in [
                format!("sternpost check {}", flagged.join(" ")),
                format!(
                    "sternpost snapshot restore {} --data-dir restored",
                    paths.join(" ")
                ),
            ] {
                self.judge_command([older, newer], forms, &line, "several histories");
            }
        }
    }

    /// A restore from a location that has both backups in one timeline.
    fn choose_backup(&mut self, older: &str, newer: &str) {
        let merge =
            format!("rm -rf both && cp -aT {older}.backups both && cp -aT {newer}.backups both");
        self.site.run(&merge);
        let names = self
            .site
            .run(&format!("sternpost backup list --url {older}.backups"));
        let name = names
            .answer
            .split([',', '/'])
            .nth(1)
            .expect("it has a folder");
        let restore = "sternpost snapshot restore both --data-dir restored";
        self.judge_command([older, newer], [Form::Backups; 2], restore, name);
    }

    /// The standby starts on the older copy, beside the voter on the newer one.
    fn guard(&mut self, older: &str, newer: &str) {
        let site = &mut self.site;
        site.hosts
            .put_volume(1, &site.hosts.path(&format!("{older}.standby")));
        let earlier = site.hosts.log(1).len();
        site.start_among(1, "existing", &[0, 1]);
        let refuses = || site.hosts.log(1)[earlier..].contains("writes that the leader lacks");
        poll("the standby refuses or follows", || {
            refuses() || has_caught_up(site)
        });
        let verdict = if refuses() {
            Verdict::Asks
        } else {
            Verdict::Contains
        };
        site.hosts.kill(1);
        self.judge([older, newer], [Form::Directory; 2], verdict, "the guard");
    }

    /// Adds a voter and loses it, and restarts the member with `--sternpost-join`.
    fn lose_quorum(&mut self) {
        let site = &mut self.site;
        let url = site.hosts.peer_urls(2..3);
        site.change_members(&format!("etcdctl member add m2 --peer-urls {url}"), 0);
        let standby = self.writer.has_standby().then_some(1);
        let hosts = Vec::from_iter([0, 2].into_iter().chain(standby));
        site.start_among(2, "existing", &hosts);
        poll("the new member votes", || site.hosts.is_ready(2));
        site.read(0);
        site.hosts.wipe(2);
        site.hosts.kill(0);
        site.run("rm -rf backups");
        site.hosts.start(0, &[]);
    }

    /// `cluster recover` compares the member with its backups, and with the other members.
    fn recover(&mut self, older: &str, newer: &str) {
        self.site.run(&format!("cp -a {older}.backups backups"));
        let (verdict, printed) = self.plan(1, "");
        let verdict = if verdict == Verdict::Asks && !printed.contains("--from") {
            Verdict::Other
        } else {
            verdict
        };
        self.judge(
            [older, newer],
            [Form::Backups, Form::Directory],
            verdict,
            &printed,
        );
        if older == "keys" {
            let (chosen, printed) = self.plan(1, "--from member");
            assert_eq!(chosen, Verdict::Contains, "{printed}");
        }
        self.site.run("rm -r backups");
        if self.writer.has_standby() {
            let hosts = &mut self.site.hosts;
            hosts.put_volume(1, &hosts.path(&format!("{older}.standby")));
            hosts.start(1, &[]);
            let (verdict, printed) = self.plan(2, "--from member");
            self.site.hosts.kill(1);
            self.judge([older, newer], [Form::Directory; 2], verdict, &printed);
        }
    }

    /// Runs `cluster recover` up to its confirmation, once this many members report their logs.
    fn plan(&self, members: usize, flags: &str) -> (Verdict, String) {
        let join = self.site.hosts.peer_urls(0..members);
        let line = format!("sternpost cluster recover --join {join} --missing-are-lost {flags}");
        let mut printed = String::new();
        poll("the members report their logs", || {
            printed = self.site.shell(&line).errors;
            printed.matches(": log up to entry").count() == members
        });
        let verdict = match printed.contains("Recover the cluster?") {
            true if printed.contains("m0 has the newest data") => Verdict::Contains,
            true => Verdict::Other,
            false => Verdict::Asks,
        };
        (verdict, printed)
    }
}

fn has_caught_up(site: &Site) -> bool {
    let applied = |nth| site.status(nth).map(|it| it.raft_applied_index);
    applied(1).is_some_and(|standby| Some(standby) == applied(0))
}
