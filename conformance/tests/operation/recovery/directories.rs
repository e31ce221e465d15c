//! Rescues and moves the directory of a single member.

use super::{
    disasters::damage_entry,
    hosts::{copy_dir, poll},
    site::Site,
};
use std::path::Path;
use sternpost_conformance::binaries;

#[test]
fn a_restore_passes_damage_that_the_store_covers_and_reports_the_rest() {
    let mut site = Site::new(1);
    site.start_all();
    (0..2).for_each(|_| site.write(0));
    site.hosts.stop(0);
    site.start_all();
    (0..3).for_each(|_| site.write(0));
    site.hosts.kill(0);
    for nth in [0, 3] {
        damage_entry(&site.hosts.volume(0), &site.written[nth]);
    }
    site.shell("mv volume0 \"it's old\" && mv it*/member/wal its-log");
    let listing = "find it* -printf '%p %s %T@ %C@\\n'";
    let before = site.shell(listing);
    let checked = site.shell("sternpost check \"it's old\" --wal-dir its-log");
    assert!(
        checked.code == 1 && checked.errors.contains("later log entries are left out"),
        "{checked:?}"
    );
    site.follow(&checked.errors);
    site.written.truncate(3);
    site.assert_keys(0);
    assert_eq!(site.shell(listing), before);
    let running = site.shell("sternpost snapshot restore volume0 --data-dir other");
    assert!(
        running.errors.contains("stop the member first"),
        "{running:?}"
    );
}

#[test]
fn a_member_starts_on_a_second_copy_over_a_first_one() {
    let mut site = Site::new(1);
    site.flags
        .extend(["--snapshot-count=1", "--snapshot-catchup-entries=1"].map(str::to_owned));
    site.start_all();
    site.write(0);
    let (volume, copy) = (site.hosts.volume(0), site.hosts.path("copy"));
    site.hosts.copy_volume(0, &copy);
    let first = Path::new(&volume).join("member/wal/0000000000000001.log");
    (0..9).for_each(|_| site.write_value(0, &"x".repeat(1 << 20)));
    poll("the first segment is purged", || {
        site.write(0);
        !first.exists()
    });
    site.hosts.stop(0);
    copy_dir(&volume, &copy);
    let checked = site.shell(&format!("sternpost check {copy}"));
    assert_eq!(checked.code, 0, "{}", checked.errors);
    site.follow(&checked.errors);
    site.assert_keys(0);
    assert!(!first.exists());
}

/// A site with the directory `data` of an unrelated cluster, whose timeline is its cluster ID.
pub fn site_with_old_data() -> Site {
    let site = Site::new(1);
    let archive = binaries::conformance_dir().join("testdata/backups-1.tar.gz");
    let unpacked = site.shell(&format!("tar -xzf '{}' data", archive.display()));
    assert_eq!(unpacked.code, 0, "{unpacked:?}");
    site
}

/// Runs a command line whose stderr must contain `text`, and returns its stderr.
pub fn says(site: &Site, line: &str, text: &str) -> String {
    let output = site.shell(line);
    assert!(output.errors.contains(text), "{line}: {output:?}");
    output.errors
}

#[test]
fn a_store_without_its_log_and_current_file_stays_in_its_history() {
    let site = site_with_old_data();
    site.run("cp -a data copy && rm -r copy/member/wal copy/member/state/CURRENT");
    let restore = "sternpost snapshot restore copy --data-dir restored";
    says(&site, restore, "restored revision 4 from copy");
    site.run("test ! -e copy/member/state/CURRENT");
    let printed = says(&site, "sternpost check copy data", "newest data is in data");
    assert!(printed.contains("readable up to revision 4"), "{printed}");
}

#[test]
fn the_files_of_two_clusters_are_kept_apart() {
    let mut site = site_with_old_data();
    site.start_all();
    site.write(0);
    site.hosts.stop(0);
    let mixture = "sternpost snapshot restore data --source-wal-dir volume0/member/wal";
    says(&site, mixture, "seems to be the log of another cluster");
    site.shell("mv data/member volume0/retired");
    let choice = "sternpost snapshot restore volume0/member --raise-revision";
    says(&site, "sternpost check volume0 --restore", choice);
    let both = site.shell("sternpost snapshot restore volume0/member volume0/retired");
    assert!(both.code == 1 && both.errors.contains(choice), "{both:?}");
    site.run(choice);
}

#[test]
fn check_sees_a_fork_although_the_older_copy_has_compacted_it() {
    let mut site = Site::new(1);
    site.start_all();
    site.write(0);
    let (copy, shared) = (site.hosts.path("copy"), site.revision);
    site.hosts.copy_volume(0, &copy);
    site.write_value(0, "only before the revert");
    let (revision, endpoint) = (site.revision, site.hosts.endpoint(0));
    let compacted = site.shell(&format!(
        "etcdctl compact {revision} --endpoints {endpoint} --dial-timeout 60s --command-timeout 60s"
    ));
    assert_eq!(compacted.code, 0, "{compacted:?}");
    site.hosts.stop(0);
    site.shell("mv volume0 older && mv copy volume0");
    site.revision = shared;
    site.start_all();
    (0..5).for_each(|_| site.write(0));
    site.hosts.stop(0);
    says(&site, "sternpost check older volume0", "several histories");
}

#[test]
fn check_sees_a_fork_that_changed_no_key() {
    let mut site = Site::new(1);
    let add_roles = |site: &Site, roles: &[&str]| {
        site.read(0);
        let endpoint = site.hosts.endpoint(0);
        for role in roles {
            let added = site.shell(&format!(
                "etcdctl role add {role} --endpoints {endpoint} --dial-timeout 60s --command-timeout 60s"
            ));
            assert_eq!(added.code, 0, "{added:?}");
        }
    };
    let continue_base = |site: &mut Site, name: &str, roles: &[&str]| {
        site.hosts.put_volume(0, &site.hosts.path("base"));
        site.start_all();
        add_roles(site, roles);
        site.hosts.stop(0);
        site.shell(&format!("mv volume0 {name}"));
    };
    site.start_all();
    site.write(0);
    site.hosts.copy_volume(0, &site.hosts.path("base"));
    // Its log doesn't say yet that the last entry is committed.
    add_roles(&site, &["a"]);
    site.hosts.kill(0);
    site.shell("mv volume0 killed");
    // Both elect themselves in the same term.
    continue_base(&mut site, "short", &["b"]);
    continue_base(&mut site, "long", &["c", "d"]);
    site.flags.push("--force-new-cluster".to_owned());
    continue_base(&mut site, "forced", &["e"]);
    for pair in ["killed long", "short long", "short forced"] {
        let line = format!("sternpost check {pair}");
        says(&site, &line, "several histories");
    }
    for newer in ["killed", "long", "forced"] {
        let line = format!("sternpost check base {newer}");
        says(&site, &line, &format!("newest data is in {newer}"));
    }
}

/// A member whose log lacks its first write, and has two writes that are not in `copy`.
fn site_with_a_log_after_a_copy() -> Site {
    let mut site = Site::new(1);
    site.start_all();
    (0..2).for_each(|_| site.write(0));
    site.etcdctl(0, "snapshot save snapshot.db");
    let endpoint = site.hosts.endpoint(0);
    site.run(&format!(
        "sternpost backup save --url backups --endpoints {endpoint}"
    ));
    site.hosts.stop(0);
    copy_dir(&site.hosts.volume(0), &site.hosts.path("copy"));
    site.start_all();
    (0..2).for_each(|_| site.write(0));
    site.hosts.kill(0);
    damage_entry(&site.hosts.volume(0), &site.written[0]);
    site.run("mv volume0 newer && rm -r newer/member/state");
    site
}

#[test]
fn a_log_continues_another_store_a_snapshot_and_the_backups() {
    let mut site = site_with_a_log_after_a_copy();
    let restored = format!("restored revision {}", site.revision);
    site.run("cp -a copy store && rm -r store/member/wal");
    for base in ["store", "snapshot.db", "backups"] {
        let line =
            format!("sternpost snapshot restore {base} newer/member/wal --data-dir {base}.new");
        says(&site, &line, &restored);
    }
    let printed = says(&site, "sternpost check copy newer", "with the log of newer");
    site.follow(&printed);
    site.assert_keys(0);
}

/// The fork has the same terms and indexes as the log.
#[test]
fn a_log_continues_nothing_that_has_forked_from_it() {
    let mut site = site_with_a_log_after_a_copy();
    site.hosts.put_volume(0, &site.hosts.path("copy"));
    site.revision -= 2;
    site.start_all();
    site.write_value(0, "forked");
    site.etcdctl(0, "snapshot save fork.db");
    site.hosts.stop(0);
    site.run("cp -a volume0 store && rm -r store/member/wal");
    let restored = format!("restored revision {}", site.revision);
    for base in ["volume0", "store", "fork.db"] {
        let line = format!("sternpost snapshot restore {base} --data-dir {base}.new");
        let refused = site.run(&format!("! {line} newer")).errors;
        assert!(refused.contains("newer"), "{refused}");
        let printed = site.run(&line).errors;
        assert!(
            base == "fork.db" || printed.contains(&restored),
            "{printed}"
        );
    }
}

#[test]
fn a_restore_of_one_member_warns_that_the_others_may_run() {
    let mut site = Site::new(3);
    site.start_all();
    site.write(0);
    site.hosts.stop(0);
    let restore = "sternpost snapshot restore volume0 --data-dir restored";
    says(&site, restore, "would start a second cluster");
}
