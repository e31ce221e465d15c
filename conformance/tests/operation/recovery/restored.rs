//! The log of a member that began with a restore.

use super::{directories::says, hosts::poll, site::Site};

const RESTORE: &str = "sternpost snapshot restore first.db --name m0 --data-dir volume0";

/// A member that is restored from `first.db`, which has one key, and is not started yet.
fn restored_site() -> Site {
    let mut site = Site::new(1);
    site.start_all();
    site.write(0);
    site.etcdctl(0, "snapshot save first.db");
    site.hosts.kill(0);
    site.run(&format!("rm -r volume0 && {RESTORE}"));
    site
}

#[test]
fn a_log_continues_a_snapshot_that_ends_with_a_rejected_put() {
    let mut site = restored_site();
    site.start_all();
    site.read(0);
    let endpoint = site.hosts.endpoint(0);
    let put = format!(
        "etcdctl put --lease=1234 x y --endpoints {endpoint} --dial-timeout 60s --command-timeout 60s"
    );
    // Only the second snapshot has a successful put in the log.
    let files = ["a.db", "b.db"];
    for file in files {
        says(&site, &put, "lease not found");
        site.etcdctl(0, &format!("snapshot save {file}"));
        site.write(0);
    }
    site.hosts.kill(0);
    site.run("rm -r volume0/member/state");
    let restored = format!("restored revision {}", site.revision);
    for file in files {
        let line = format!("sternpost snapshot restore volume0 {file} --data-dir {file}.new");
        says(&site, &line, &restored);
    }
}

#[test]
fn a_second_restore_refuses_the_writes_in_the_log_of_the_first() {
    let mut site = restored_site();
    site.has_log_dirs = true;
    let restore_again = format!("mv volume0/log . && rm -r volume0 && {RESTORE} && mv log volume0");
    let serve = |site: &mut Site| {
        site.start_all();
        site.assert_keys(0);
        site.hosts.kill(0);
    };
    let copy_log = "rm -rf volume0/log && cp -a volume0/member/wal volume0/log";
    site.run(copy_log);
    serve(&mut site);
    // A log without writes does no harm.
    site.run(&restore_again);
    site.start_all();
    site.write(0);
    site.hosts.kill(0);
    // The write is only in the copied log, and the original is still in its place.
    serve(&mut site);

    site.run(&restore_again);
    site.start_all();
    poll("the log is refused", || {
        site.hosts.log(0).contains("writes of an earlier restore")
    });
    site.hosts.kill(0);
    site.run(copy_log);
    site.written.pop();
    serve(&mut site);
}

#[test]
fn a_log_continues_a_snapshot_from_during_an_alarm_without_the_refused_put() {
    let mut site = restored_site();
    site.start_all();
    site.write(0);
    site.save_during_alarm("alarmed.db");
    (0..2).for_each(|_| site.write(0));
    site.hosts.kill(0);
    site.run("mv volume0 old && rm -r old/member/state");
    site.run("sternpost snapshot restore old alarmed.db --name m0 --data-dir volume0");
    site.start_all();
    site.assert_keys(0);
    site.write(0);
}

#[test]
fn the_log_of_a_restored_member_is_not_left_out_in_favour_of_its_snapshot() {
    let mut site = restored_site();
    site.start_all();
    (0..2).for_each(|_| site.write(0));
    site.hosts.kill(0);
    site.run("mv volume0 its-log && rm -r its-log/member/state");
    let refused = site.run(&format!("! {RESTORE} its-log")).errors;
    assert!(refused.contains("its-log"), "{refused}");
    site.run("test ! -e volume0/member");
}
