//! `--ready-to-switch`: checks whether Sternpost can take over the data and flags of an etcd cluster.

use super::{
    compare::differ,
    diagnosis::{CheckedMember, Diagnosis},
};
use crate::{
    print::length,
    remote::{Endpoint, RemoteCluster},
};
use sternpost_config::{
    EarlyExit,
    version::{etcd_upgrade_for, major_minor, patch},
};
use sternpost_inspect::doctor::{CLUSTER, Check};
use sternpost_process::logging::redact_text;
use sternpost_process::text::escape;
use sternpost_proto::sternpostpb::Finding;

/// The versions whose data directories Sternpost reads.
const VERSIONS: [&str; 4] = ["3.4.", "3.5.", "3.6.", "3.7."];
/// The warnings that prevent a switch, as every critical finding does.
const BLOCKING: [&str; 2] = ["downgrade", "version-mismatch"];
/// For each minor version, the first patch release that needs a token for leases, members and
/// maintenance (CVE-2026-33413).
const TOKEN_CHECKS: [(u64, u64); 3] = [(4, 42), (5, 28), (6, 9)];
/// The first patch releases with all of Sternpost's checks of keys. None of 3.4 is known to have them.
const KEY_CHECKS: [(u64, u64); 4] = [(4, u64::MAX), (5, 33), (6, 14), (7, 1)];

/// Adds findings, notes and the verdict.
pub async fn check(cluster: &RemoteCluster, diagnosis: &mut Diagnosis) {
    if diagnosis.members.iter().all(|it| it.etcd_version.is_none()) {
        return diagnosis
            .notes
            .push("The checked members already run Sternpost.".to_owned());
    }
    for member in &diagnosis.members {
        let name = diagnosis.name(member.report.member_id);
        diagnosis.findings.extend(version(&name, member));
        diagnosis.findings.extend(patch_release(&name, member));
        diagnosis
            .findings
            .extend(v2_keys(&name, &Endpoint::new(cluster, &member.url)).await);
        match flags(member.arguments.as_deref()) {
            Ok(notes) => diagnosis
                .notes
                .extend(notes.iter().map(|note| format!("{name}: {}.", shown(note)))),
            Err(why) => diagnosis.findings.push(Check::SwitchFlags.at(
                &name,
                &format!(
                    "Sternpost refuses the member's command line: {}.",
                    shown(&why)
                ),
            )),
        }
    }
    if diagnosis.not_checked.is_empty() {
        diagnosis
            .findings
            .extend(hashes(cluster, &diagnosis.members).await);
    }
    let stricter = stricter_checks(&diagnosis.members);
    if !stricter.is_empty() && may_have_auth(cluster, &diagnosis.members).await {
        diagnosis.findings.extend(stricter);
    }
    diagnosis.notes.extend(version_notes(&diagnosis.members));
    let largest = diagnosis.members.iter().map(|it| it.report.db_bytes).max();
    diagnosis.notes.push(format!(
        "The doctor can't see etcd's variables, files and disks. On each host, run `sternpost \
         --check-config` with etcd's settings, and keep space free for a second copy of the data ({}).",
        length(largest.unwrap_or(0))
    ));
    let blocks = |it: &Finding| it.severity == "critical" || BLOCKING.contains(&it.check.as_str());
    diagnosis.is_ready_to_switch =
        Some(diagnosis.not_checked.is_empty() && !diagnosis.findings.iter().any(blocks));
}

fn shown(text: &str) -> String {
    escape(redact_text(text).as_bytes())
}

fn version(name: &str, member: &CheckedMember) -> Option<Finding> {
    let version = member.etcd_version.as_ref()?;
    (!VERSIONS.iter().any(|it| version.starts_with(it))).then(|| {
        Check::SwitchVersion.at(
            name,
            &format!("The member runs etcd {version}, and Sternpost reads the data of 3.4 to 3.7."),
        )
    })
}

fn patch_release(name: &str, member: &CheckedMember) -> Option<Finding> {
    let version = member.etcd_version.as_ref()?;
    let upgrade = etcd_upgrade_for(version)?;
    Some(Check::SwitchPatchRelease.with_value(name, &format!(
            "The member runs etcd {version}, which applies some requests differently. A Sternpost member in its cluster stops after such a request."
        ), &upgrade))
}

/// The version of a member that lacks a security patch.
fn unpatched<'a>(members: &'a [CheckedMember], patched: &[(u64, u64)]) -> Option<&'a str> {
    let mut versions = members.iter().filter_map(|it| it.etcd_version.as_deref());
    versions.find(|version| {
        patched.iter().any(|&(minor, first)| {
            major_minor(version) == Some((3, minor)) && patch(version) < Some(first)
        })
    })
}

/// The calls that these members serve despite authentication, and that Sternpost refuses.
fn stricter_checks(members: &[CheckedMember]) -> Vec<Finding> {
    let tokens = unpatched(members, &TOKEN_CHECKS).map(|version| {
        Check::SwitchTokens.at(CLUSTER, &format!(
                "etcd {version} serves some calls without a valid token. Sternpost needs one for \
                 MemberList, Status, Alarm, LeaseKeepAlive and the other lease calls, and the role \
                 root for Compact, MoveLeader and changing alarms. Patroni before 4.1.1 then makes \
                 PostgreSQL read-only, and an etcdctl as old as this etcd fails in `endpoint health \
                 --cluster`, even with --user."
            ))
    });
    let keys = unpatched(members, &KEY_CHECKS).map(|version| {
        Check::SwitchPermissions.at(
            CLUSTER,
            &format!(
                "etcd {version} lacks some of the permission checks that Sternpost makes: of \
                 watches from a key on, of nested transactions, of prev_kv and leases in a \
                 transaction's puts, and of the keys of leases."
            ),
        )
    });
    tokens.into_iter().chain(keys).collect()
}

/// Asks the members in turn, because a learner doesn't tell.
async fn may_have_auth(cluster: &RemoteCluster, members: &[CheckedMember]) -> bool {
    for member in members {
        if Endpoint::new(cluster, &member.url).is_auth_disabled().await {
            return false;
        }
    }
    true
}

fn version_notes(members: &[CheckedMember]) -> Vec<String> {
    let versions = members.iter().filter_map(|it| it.etcd_version.as_deref());
    let oldest = versions.filter_map(major_minor).min();
    let mut notes = Vec::new();
    if oldest == Some((3, 4)) {
        notes.push("Sternpost can't share a cluster with etcd 3.4, so all members switch at once: stop every etcd before you start Sternpost.".to_owned());
    }
    if matches!(oldest, Some((3, 4 | 5))) {
        notes.push("This etcd also serves clients at its peer URLs, and Sternpost doesn't: point such clients to the client URLs.".to_owned());
    }
    notes
}

async fn v2_keys(name: &str, endpoint: &Endpoint<'_>) -> Option<Finding> {
    endpoint
        .page("/v2/keys/")
        .await?
        .contains("\"nodes\"")
        .then(|| {
            Check::SwitchV2Keys.at(
                name,
                "The member holds keys of the v2 API, which Sternpost doesn't have.",
            )
        })
}

/// Returns Sternpost's warnings about a command line, or the reason why it refuses it.
fn flags(arguments: Option<&[String]>) -> Result<Vec<String>, String> {
    // Loading a config file would read this host's file of that name.
    let Some(arguments) = arguments.filter(|all| !all.iter().any(|it| it.contains("config-file")))
    else {
        return Ok(vec!["its flags are not visible from here".to_owned()]);
    };
    match sternpost_config::load(arguments, &[]) {
        Ok(loaded) => Ok(loaded
            .notices
            .into_iter()
            .map(|it| it.text)
            .filter(|it| it.starts_with("--"))
            .collect()),
        Err(EarlyExit::Usage(why) | EarlyExit::Print(why)) => Err(why),
        Err(EarlyExit::Refuse {
            why, is_bad_value, ..
        }) => {
            let why = why.field.map_or(why.text, |(_, value)| value);
            if is_bad_value {
                return Err(why);
            }
            // etcd's variables may complete the combination of flags.
            Ok(vec![format!(
                "without its variables, the command line is invalid: {why}"
            )])
        }
    }
}

/// Compares the data of the voters. Learners don't serve hashes.
async fn hashes(cluster: &RemoteCluster, members: &[CheckedMember]) -> Option<Finding> {
    let states = members.iter().flat_map(|it| &it.report.members);
    let voters = members.iter().filter(|member| {
        !states
            .clone()
            .any(|it| it.id == member.report.member_id && it.is_learner)
    });
    let revision = voters.clone().map(|it| it.report.revision).min()?;
    let unknown = |why: String| {
        Some(Check::SwitchHashesUnknown.at(
            CLUSTER,
            &format!("The members' data could not be compared: {why}."),
        ))
    };
    let mut hashes = Vec::new();
    for member in voters {
        let endpoint = Endpoint::new(cluster, &member.url);
        let answer = match endpoint.hash(revision).await {
            // etcd refuses the revision of its last compaction, even if that is the newest.
            Err(error) => endpoint
                .hash(0)
                .await
                .ok()
                .filter(|it| it.header.is_some_and(|it| it.revision == revision))
                .ok_or(error),
            answer => answer,
        };
        match answer {
            Ok(answer) => hashes.push(answer),
            Err(error) => return unknown(format!("{}: {error}", member.url)),
        }
    }
    if differ(hashes.iter().map(|it| it.compact_revision)) {
        return unknown("a compaction ran meanwhile".to_owned());
    }
    differ(hashes.iter().map(|it| it.hash)).then(|| {
        Check::SwitchHashes.at(
            CLUSTER,
            &format!("The members hold different data at revision {revision}."),
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_old_patch_release_gets_a_warning_that_names_the_upgrade() {
        let member = CheckedMember {
            etcd_version: Some("3.6.12".to_owned()),
            ..CheckedMember::default()
        };
        let found = patch_release("a", &member).unwrap();
        assert!(found.severity == "warning" && format!("{found:?}").contains("3.6.14"));
    }

    #[test]
    fn old_versions_and_unknown_flags_prevent_a_switch() {
        for (text, is_refused) in [("3.3.27", true), ("3.4.0", false), ("3.40.0", true)] {
            let member = CheckedMember {
                etcd_version: Some(text.to_owned()),
                ..CheckedMember::default()
            };
            assert_eq!(version("a", &member).is_some(), is_refused, "{text}");
        }
        let check = |flag: &str| flags(Some(&[flag.to_owned()]));
        assert!(check("--proxy=on").unwrap_err().contains("proxy"));
        assert!(check("--logger=capnslog").unwrap()[0].contains("ignored"));
        for line in [
            ["--enable-log-rotation", "--log-rotation-config-json={"],
            ["--tls-min-version=TLS1.3", "--cipher-suites=any"],
        ] {
            assert!(flags(Some(&line.map(str::to_owned))).is_err(), "{line:?}");
        }
        assert!(check("--heartbeat-interval=900").unwrap()[0].contains("without its variables"));
        assert!(check("--max-snapshots=3").unwrap()[0].contains("--max-snapshots"));
        assert!(check("--config-file=/a").unwrap()[0].contains("not visible"));
    }

    #[test]
    fn only_a_cluster_without_warnings_is_called_ready() {
        for (version, is_ready) in [("3.5.27", false), ("3.5.36", true)] {
            let member = CheckedMember {
                etcd_version: Some(version.to_owned()),
                ..CheckedMember::default()
            };
            let diagnosis = Diagnosis {
                findings: stricter_checks(&[member]),
                is_ready_to_switch: Some(true),
                ..Diagnosis::default()
            };
            let text = diagnosis.text();
            assert_eq!(text.contains("ready to switch"), is_ready, "{text}");
        }
    }

    #[test]
    fn the_oldest_member_decides_which_checks_are_new() {
        let all = ["switch-tokens", "switch-permissions"];
        for (versions, expected) in [
            (["3.4.41", "3.5.27", "3.6.8"], &all[..]),
            (["3.4.42", "3.5.28", "3.6.9"], &all[1..]),
            (["3.5.32", "3.6.13", "3.7.0"], &all[1..]),
            (["3.5.33", "3.6.14", "3.7.1"], &all[2..]),
        ] {
            for version in versions {
                let members = ["3.7.5", version].map(|it| CheckedMember {
                    etcd_version: Some(it.to_owned()),
                    ..CheckedMember::default()
                });
                let found = stricter_checks(&members).into_iter().map(|it| it.check);
                assert_eq!(Vec::from_iter(found), expected, "{version}");
                let is_at_once = version_notes(&members).concat().contains("at once");
                assert_eq!(is_at_once, version.starts_with("3.4."));
            }
        }
    }
}
