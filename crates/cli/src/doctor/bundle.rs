//! Writes the support bundle.

use super::diagnosis::Diagnosis;
use flate2::{Compression, write::GzEncoder};
use std::{fs::File, io, mem::take, os::unix::fs::OpenOptionsExt as _, path::Path};
use sternpost_process::logging::{redact_address, redact_text};

/// Writes the findings, and a folder for each member that has answered.
pub fn write(diagnosis: &Diagnosis, path: &Path) -> io::Result<()> {
    let file = File::options()
        .write(true)
        .create(true)
        .truncate(true)
        .mode(0o600)
        .open(path)?;
    let mut archive = tar::Builder::new(GzEncoder::new(file, Compression::default()));
    let mut add = |name: &str, content: &str| {
        let mut header = tar::Header::new_gnu();
        header.set_size(content.len() as u64);
        header.set_mode(0o600);
        header.set_mtime(sternpost_inspect::unix_millis() / 1000);
        archive.append_data(
            &mut header,
            format!("sternpost-bundle/{name}"),
            content.as_bytes(),
        )
    };
    add("findings.json", &diagnosis.json())?;
    for member in &diagnosis.members {
        let mut report = member.report.clone();
        let [mut configuration, mut log] = [take(&mut report.configuration), take(&mut report.log)];
        let own = report.members.iter().find(|it| it.id == report.member_id);
        if own.is_some_and(|it| it.version == "0.1.0") {
            [configuration, log] = [configuration, log].map(|text| without_old_secrets(&text));
        }
        let files = [
            ("metrics", take(&mut report.metrics)),
            ("configuration", configuration),
            ("log", log),
            ("state", format!("{report:#?}\n")),
        ];
        for (name, content) in files {
            add(
                &format!("{:x}/{name}.txt", report.member_id),
                &redact_text(&content),
            )?;
        }
    }
    archive.into_inner()?.finish().map(drop)
}

/// Drops the lines in which Sternpost 0.1 sends secrets.
fn without_old_secrets(text: &str) -> String {
    let phrases = ["-token", "memberKey", "Token"];
    let previous = std::iter::once("").chain(text.lines());
    let safe = previous.zip(text.lines()).filter(|(previous, line)| {
        !previous.ends_with("user: Some(")
            && !phrases.iter().any(|it| line.contains(it))
            && redact_address(line) == *line
    });
    safe.flat_map(|(_, line)| [line, "\n"]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_secrets_that_old_members_send_are_dropped() {
        let text = "name: a\nuser: Some(\n\"u:secret\"\nendpoint: u:secret@a\n--initial-cluster-token=secret";
        assert_eq!(without_old_secrets(text), "name: a\nuser: Some(\n");
    }
}
