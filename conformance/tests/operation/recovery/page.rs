//! Runs the commands of `docs/operating/cluster-down.md`, with the names, addresses and paths of a
//! site in place of the page's.

use super::site::Site;
use std::fs;
use sternpost_conformance::binaries;

#[test]
fn the_page_recovers_from_a_lost_majority() {
    for joins in [false, true] {
        let mut site = stopped_site(joins);
        site.run("rm -r volume1/* volume2/member/wal");
        let compared = site.shell(&command(&site, "Compare first", "sternpost check"));
        assert!(
            compared.errors.contains("newest data is in volume0"),
            "{compared:?}"
        );
        site.run(&command(&site, "A majority is lost", "sudo mv"));
        let restore = command(
            &site,
            "A majority is lost",
            "sudo sternpost snapshot restore",
        );
        let printed = site.run(&restore).errors;
        site.follow(&printed);
        assert_is_recovered(&mut site);
    }
}

#[test]
fn the_page_recovers_from_the_loss_of_all_data() {
    let mut site = stopped_site(false);
    site.shell("rm -r volume*");
    let list = command(&site, "All data is lost", "sternpost backup list");
    let listed = site.run(&list);
    assert!(listed.errors.contains("restorable"), "{listed:?}");

    let first = command_in(&site, "backups", "Snapshots", "sternpost snapshot restore");
    let first = first.replace("backup.db", "backups");
    let own = |nth: usize| {
        [
            format!("--name m{nth}"),
            format!("--data-dir volume{nth}"),
            format!("-peer-urls {}", site.hosts.peer_urls(nth..nth + 1)),
        ]
    };
    for nth in 0..3 {
        let changes = own(0).into_iter().zip(own(nth));
        let line = changes.fold(first.clone(), |line, (from, to)| line.replace(&from, &to));
        site.run(&line);
    }
    site.start_all();
    assert_is_recovered(&mut site);
}

/// Three killed members with one key, and a backup of it.
fn stopped_site(joins: bool) -> Site {
    let mut site = Site::new(3);
    site.joins = joins;
    site.start_all();
    // With `--sternpost-join`, the cluster serves before the third member has joined.
    site.members.clone().for_each(|nth| site.assert_keys(nth));
    site.write(0);
    let endpoint = site.hosts.endpoint(0);
    let save = format!("sternpost backup save --url backups --endpoints {endpoint}");
    site.run(&save);
    site.members.clone().for_each(|nth| site.hosts.kill(nth));
    site
}

/// All members are one cluster with the old key, and with a raised revision.
fn assert_is_recovered(site: &mut Site) {
    site.write(0);
    assert!(site.revision > 1_000_000_000, "{}", site.revision);
    site.members.clone().for_each(|nth| site.assert_keys(nth));
}

fn command(site: &Site, heading: &str, start: &str) -> String {
    command_in(site, "cluster-down", heading, start)
}

/// The first command after a heading that begins with `start`, in a block or in the text.
fn command_in(site: &Site, page: &str, heading: &str, start: &str) -> String {
    let page = binaries::root().join(format!("docs/operating/{page}.md"));
    let page = fs::read_to_string(page).expect("the page exists");
    let (_, section) = page.split_once(&format!("# {heading}")).expect(heading);
    let mut code = section
        .split('`')
        .map(|it| it.trim_start_matches("sh\n").trim());
    let mut line = code
        .find(|it| it.starts_with(start))
        .expect(start)
        .to_owned();
    for nth in 0..3 {
        line = line
            .replace(&format!("/mnt/m{}", nth + 1), &format!("volume{nth}"))
            .replace(&format!("m{}", nth + 1), &format!("m{nth}"))
            .replace(&format!("10.0.0.{}", nth + 1), &site.hosts.host(nth));
    }
    line.replace("s3://backups/etcd", "backups")
        .replace("sudo ", "")
        .replace("$DATA", "volume0")
        .replace("/var/lib/etcd", "volume0")
}
