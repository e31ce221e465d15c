//! The writes in a timeline of the backups that another timeline has replaced.

use super::{directories::says, hosts::poll, jump::RAISED, site::Site};

const RESTORE: &str = "rm -rf out && sternpost snapshot restore --data-dir out";
const LEFT_OUT: &str = "is left out";

fn archiving_site() -> Site {
    let mut site = Site::new(1);
    site.take_backups();
    site.start_all();
    site.hosts.wait_archived(0..1, 1);
    site.write(0);
    site
}

/// The timelines in the order in which they began.
fn timelines(site: &Site) -> Vec<String> {
    let listed = site.run("sternpost backup list --url backups").errors;
    let lines = listed.lines().filter_map(|it| it.strip_prefix("timeline "));
    Vec::from_iter(lines.filter_map(|it| Some(it.split_once(' ')?.0.to_owned())))
}

/// Lets the member write once on a new timeline, and stops it. Returns the last two timelines.
fn go_on(site: &mut Site) -> [String; 2] {
    site.write(0);
    site.hosts.wait_archived(0..1, site.revision);
    site.hosts.stop(0);
    let all = timelines(site);
    all.last_chunk().expect("a timeline has begun").clone()
}

/// Restores the stopped member from a source, and starts it.
fn restore_from(site: &mut Site, source: &str) {
    site.run(&format!(
        "rm -r volume0 && sternpost snapshot restore {source} --name m0 --data-dir volume0"
    ));
    site.start_all();
}

/// Returns the question of a restore that must stop.
fn asks(site: &Site, sources: &str) -> String {
    let output = site.shell(&format!("{RESTORE} {sources}"));
    let is_question = output.errors.contains("several histories");
    assert!(output.code == 1 && is_question, "{sources}: {output:?}");
    output.errors
}

fn restores(site: &Site, sources: &str, revision: i64) -> String {
    let restored = format!("restored revision {revision} from");
    says(site, &format!("{RESTORE} {sources}"), &restored)
}

/// Reverts the member to its copy `before`, which lacks one archived write. Returns that revision.
fn roll_back(site: &mut Site) -> i64 {
    let copy = site.hosts.path("before");
    site.hosts.copy_volume(0, &copy);
    site.write(0);
    site.written.pop();
    let lost = site.revision;
    site.hosts.wait_archived(0..1, lost);
    site.hosts.stop(0);
    site.hosts.put_volume(0, &copy);
    site.start_all();
    poll("the revision jumps", || {
        site.header(0).revision > RAISED as i64
    });
    lost
}

#[test]
fn a_restore_asks_before_it_gives_up_the_writes_that_a_rollback_has_lost() {
    let mut site = archiving_site();
    // The new timeline begins at the end of the last file that has no lost write.
    site.hosts.wait_archived(0..1, site.revision);
    let (shared, lost) = (site.revision, roll_back(&mut site));
    let [old, new] = go_on(&mut site);

    for sources in ["backups", "backups --at-revision latest", "volume0 backups"] {
        let question = asks(&site, sources);
        assert!(question.contains(&old) && question.contains(&new));
    }
    let choice = format!("backups --timeline {old}");
    assert!(asks(&site, "before backups").contains(&choice));
    restores(&site, &format!("before {choice}"), lost);
    for sources in ["backups", "volume0 backups"] {
        restores(&site, &format!("{sources} --timeline {new}"), site.revision);
    }
    restores(&site, &format!("backups --at-revision {shared}"), shared);
    site.run("sternpost backup verify --url backups");
    let list = "sternpost backup list --url backups";
    says(&site, list, "a restore needs --timeline");
    says(
        &site,
        "sternpost check volume0 --backup-url backups",
        LEFT_OUT,
    );

    // After the operator's choice, the question doesn't return.
    restore_from(&mut site, &format!("backups --timeline {new}"));
    go_on(&mut site);
    let printed = restores(&site, "backups", site.revision);
    assert!(printed.contains(&format!("--timeline {old}")), "{printed}");
    assert_eq!(printed.matches(LEFT_OUT).count(), 1, "{printed}");
}

#[test]
fn a_restore_at_a_start_goes_on_after_a_rollback_and_logs_what_it_leaves_out() {
    let mut site = archiving_site();
    roll_back(&mut site);
    let [old, _] = go_on(&mut site);
    site.hosts.wipe(0);
    site.joins = true;
    let url = site.hosts.path("backups");
    site.flags.push(format!("--sternpost-restore-url={url}"));
    site.start_all();
    site.assert_keys(0);
    let flag = format!("--timeline {old}");
    poll("the warning is logged", || {
        site.hosts.log(0).contains(&flag)
    });
}

#[test]
fn the_writes_that_a_restore_has_given_up_are_named_and_offered() {
    let mut site = archiving_site();
    site.etcdctl(0, "snapshot save old.db");
    site.write(0);
    site.etcdctl(0, "snapshot save new.db");
    site.write(0);
    let lost = site.revision;
    site.hosts.wait_archived(0..1, lost);
    site.hosts.stop(0);
    restore_from(&mut site, "old.db");
    let [old, _] = go_on(&mut site);

    let flag = format!("--timeline {old}");
    for sources in ["old.db new.db backups", "volume0 old.db backups"] {
        let question = asks(&site, sources);
        let is_offer = |it: &&str| it.starts_with("  sternpost") && it.contains(&flag);
        site.run("rm -rf out");
        let restored = site.run(question.lines().find(is_offer).expect(&question));
        let revision = format!("restored revision {lost} from");
        assert!(restored.errors.contains(&revision), "{restored:?}");
    }
    for sources in ["backups", "volume0 backups"] {
        let printed = restores(&site, sources, site.revision);
        assert!(printed.contains(LEFT_OUT) && printed.contains(&flag));
    }
    says(
        &site,
        &format!("{RESTORE} backups --at-revision {lost}"),
        &flag,
    );
    let skipped = format!("{RESTORE} backups --at-revision {}", lost + 1);
    says(&site, &skipped, "is not archived");

    site.start_all();
    site.read(0);
    let undo = |revision| {
        let endpoint = site.hosts.endpoint(0);
        format!("sternpost undo {revision} --yes --endpoints {endpoint} --command-timeout 60s")
    };
    says(&site, &undo(lost), "a restore has skipped");
    site.etcdctl(0, "compact 2");
    says(&site, &undo(lost), "a restore has skipped");
    says(&site, &undo(2), "is compacted");
}

#[test]
fn a_replaced_timeline_counts_only_if_it_has_later_writes_of_any_kind() {
    let mut site = archiving_site();
    site.etcdctl(0, "snapshot save first.db");
    site.write(0);
    site.hosts.wait_archived(0..1, site.revision);
    site.hosts.stop(0);
    restore_from(&mut site, "backups");
    go_on(&mut site);
    let printed = restores(&site, "first.db backups", site.revision);
    assert!(!printed.contains(LEFT_OUT), "{printed}");

    site.start_all();
    site.read(0);
    site.etcdctl(0, "snapshot save second.db");
    site.script("etcdctl user add ann --no-password && sternpost backup save --url backups");
    site.hosts.stop(0);
    restore_from(&mut site, "second.db");
    let [old, _] = go_on(&mut site);
    let printed = restores(&site, "backups", site.revision);
    assert!(printed.contains(&format!("--timeline {old}")), "{printed}");
}
