//! No source is left out silently, and the printed commands run as they are.

use super::{
    directories::{says, site_with_old_data},
    site::Site,
};

#[test]
fn a_directory_of_snapshot_files_is_refused() {
    let mut site = Site::new(1);
    site.start_all();
    site.write(0);
    site.etcdctl(0, "snapshot save old.db");
    site.run("mkdir plain packed && cp old.db plain/new && gzip <old.db >packed/new");
    for dir in ["plain", "packed"] {
        let refused = site.run(&format!("! sternpost snapshot restore old.db {dir}"));
        let hint = "name each snapshot file itself";
        assert!(refused.errors.contains(hint), "{refused:?}");
    }
}

/// A stopped etcd with one key, and `old.db` from before that write.
fn stopped_etcd() -> Site {
    let mut site = Site::new(1);
    site.etcd = vec![0];
    site.start_all();
    site.read(0);
    site.etcdctl(0, "snapshot save old.db");
    site.write(0);
    site.hosts.stop(0);
    site
}

#[test]
fn the_log_of_etcd_is_reported_if_its_database_is_lost() {
    let site = stopped_etcd();
    site.run("rm volume0/member/snap/db");
    let loss = "etcd's log in volume0/member/wal is left out";
    for dir in ["volume0", "volume0/member", "volume0/member/wal"] {
        let checked = site.run(&format!("! sternpost check {dir} old.db"));
        assert!(checked.errors.contains(loss), "{checked:?}");
    }
    says(&site, "sternpost snapshot restore volume0 old.db", loss);
}

/// Runs the printed restore that has `source`, and returns its stderr.
fn run_printed(site: &Site, printed: &str, source: &str) -> String {
    let is_wanted = |it: &&str| it.starts_with("  sternpost snapshot") && it.contains(source);
    site.run(printed.lines().find(is_wanted).expect(printed))
        .errors
}

#[test]
fn the_printed_restore_names_the_lost_log_of_etcd_too() {
    let site = stopped_etcd();
    site.run("mv volume0/member/wal log && cp -a volume0 other && mkdir lost");
    let check = "sternpost check other volume0 --wal-dir lost --wal-dir log --restore";
    let printed = says(&site, check, "other --source-wal-dir lost");
    let restored = run_printed(&site, &printed, "volume0 --source-wal-dir log");
    let revision = format!("restored revision {}", site.revision);
    assert!(restored.contains(&revision), "{restored}");
}

#[test]
fn the_choice_of_a_history_repeats_the_flags_of_the_restore() {
    let mut site = site_with_old_data();
    site.start_all();
    site.write(0);
    site.hosts.stop(0);
    site.run("mv volume0/member volume0/old");
    let url = site.hosts.peer_urls(0..1);
    let member = format!(
        "--name=m0 --data-dir=volume0 --wal-dir=volume0/log --initial-cluster=m0={url} --initial-advertise-peer-urls={url}"
    );
    let restore = "sternpost snapshot restore volume0/old data";
    let others = "--bump-revision=9 --mark-compacted '--identity=my key' --skip-hash-check";
    says(&site, &format!("{restore} {others}"), others);
    let printed = says(&site, &format!("{restore} {member}"), &member);
    run_printed(&site, &printed, "volume0/old");
    site.has_log_dirs = true;
    site.start_all();
    site.assert_keys(0);
}
