//! Writes the support bundle.

use super::diagnosis::Diagnosis;
use flate2::{Compression, write::GzEncoder};
use std::{fs::File, io, mem::take, os::unix::fs::OpenOptionsExt as _, path::Path};
use sternpost_process::logging::redact_text;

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
        let files = [
            ("metrics", take(&mut report.metrics)),
            ("configuration", take(&mut report.configuration)),
            ("log", take(&mut report.log)),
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
