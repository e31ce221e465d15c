//! Rescues and moves the directory of a single member.

use super::{
    disasters::damage_entry,
    hosts::{copy_dir, poll},
    site::Site,
};
use std::path::Path;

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
