//! `--ready-to-switch`: checks whether Sternpost can take over the data and flags of an etcd cluster.

use super::{
    compare::differ,
    diagnosis::{CheckedMember, Diagnosis},
};
use crate::{
    print::length,
    remote::{Endpoint, RemoteCluster},
};
use sternpost_config::{EarlyExit, version::etcd_upgrade_for};
use sternpost_inspect::{
    doctor::{CLUSTER, critical, warning},
    escape,
};
use sternpost_process::logging::redact_text;
use sternpost_proto::sternpostpb::Finding;

/// The versions whose data directories Sternpost reads.
const VERSIONS: [&str; 4] = ["3.4.", "3.5.", "3.6.", "3.7."];
/// The warnings that prevent a switch, as every critical finding does.
const BLOCKING: [&str; 2] = ["downgrade", "version-mismatch"];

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
            Err(why) => diagnosis.findings.push(critical(
                "switch-flags",
                &name,
                &format!(
                    "Sternpost refuses the member's command line: {}.",
                    shown(&why)
                ),
                "Remove or correct the flag.",
            )),
        }
    }
    if diagnosis.not_checked.is_empty() {
        diagnosis
            .findings
            .extend(hashes(cluster, &diagnosis.members).await);
    }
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
        critical(
            "switch-version",
            name,
            &format!("The member runs etcd {version}, and Sternpost reads the data of 3.4 to 3.7."),
            "Bring etcd to one of these versions first.",
        )
    })
}

fn patch_release(name: &str, member: &CheckedMember) -> Option<Finding> {
    let version = member.etcd_version.as_ref()?;
    let upgrade = etcd_upgrade_for(version)?;
    Some(warning(
        "switch-patch-release",
        name,
        &format!(
            "The member runs etcd {version}, which applies some requests differently. A Sternpost member in its cluster stops after such a request."
        ),
        &format!("Upgrade etcd to {upgrade} or later before you switch one member at a time."),
    ))
}

async fn v2_keys(name: &str, endpoint: &Endpoint<'_>) -> Option<Finding> {
    endpoint
        .page("/v2/keys/")
        .await?
        .contains("\"nodes\"")
        .then(|| {
            critical(
                "switch-v2-keys",
                name,
                "The member holds keys of the v2 API, which Sternpost doesn't have.",
                "Move their clients to the v3 API, and delete the keys.",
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
        Some(critical(
            "switch-hashes",
            CLUSTER,
            &format!("The members' data could not be compared: {why}."),
            "Run the doctor again.",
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
        critical(
            "switch-hashes",
            CLUSTER,
            &format!("The members hold different data at revision {revision}."),
            "Find the member whose hash differs with `etcdctl endpoint hashkv --cluster`, and replace it.",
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
        assert!(check("--logger=capnslog").unwrap_err().contains("removed"));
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
}
