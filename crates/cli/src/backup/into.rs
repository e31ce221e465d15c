//! `backup extract --into`: puts the keys of a backup into a running cluster.

use super::runtime;
use crate::{
    put_back::{Outcome, PutBack, Writer},
    remote::RemoteCluster,
};
use std::io::{self, Write as _};
use sternpost_process::text::escape;
use sternpost_proto::mvccpb::KeyValue;

/// The outcomes are printed after this many keys.
const STEP_KEYS: usize = 1000;

/// How the keys are put.
pub struct PutInto {
    /// Only prints what would change.
    pub is_dry_run: bool,
    /// Also replaces keys that have another value. In the backup's own cluster, such a key was
    /// written later. In any other, its age is unknown.
    pub overwrites: bool,
}

impl PutInto {
    /// Prints each key that differs, and returns the summary. Leases are not restored: most have
    /// expired since the backup was taken.
    pub fn put(&self, cluster: &RemoteCluster, keys: Vec<KeyValue>) -> anyhow::Result<String> {
        let wishes = Vec::from_iter(keys.into_iter().map(|kv| PutBack {
            key: kv.key.clone(),
            seen: 0,
            wanted: Some(KeyValue { lease: 0, ..kv }),
        }));
        let (mut changed, mut kept, mut refused) = (0, 0, 0);
        let mut report = |verb: &str, wish: &PutBack, outcome: Outcome| {
            changed += usize::from(matches!(outcome, Outcome::Written(_)));
            kept += usize::from(matches!(outcome, Outcome::Changed(_)));
            refused += usize::from(matches!(outcome, Outcome::TooLarge | Outcome::Denied));
            let label = outcome.skip().unwrap_or(verb);
            match outcome {
                Outcome::AsWanted | Outcome::Unknown => Ok(()),
                _ => writeln!(io::stdout(), "{label}\t{}", escape(&wish.key)),
            }
        };
        runtime()?.block_on(self.write(cluster, &wishes, &mut report))?;
        if kept > 0 && !self.overwrites {
            eprintln!("kept {kept} keys that have another value: --overwrite replaces them");
        }
        anyhow::ensure!(
            refused == 0,
            "the server has refused {refused} keys, as listed"
        );
        Ok(match self.is_dry_run {
            true => format!("{changed} keys would change: pass --dry-run=false to apply\n"),
            false => format!("{changed} keys changed\n"),
        })
    }

    async fn write(
        &self,
        cluster: &RemoteCluster,
        wishes: &[PutBack],
        report: &mut impl FnMut(&str, &PutBack, Outcome) -> io::Result<()>,
    ) -> anyhow::Result<()> {
        let endpoint = cluster.endpoints().first_serving().await?;
        let mut writer = Writer::new(&endpoint);
        writer.is_dry_run = self.is_dry_run;
        for step in wishes.chunks(STEP_KEYS) {
            let mut existing = Vec::new();
            for (wish, outcome) in step.iter().zip(writer.write(step).await) {
                match outcome {
                    Outcome::Changed(seen) if self.overwrites => existing.push(PutBack {
                        seen,
                        ..wish.clone()
                    }),
                    _ => report("create", wish, outcome)?,
                }
            }
            for (wish, outcome) in existing.iter().zip(writer.write(&existing).await) {
                report("replace", wish, outcome)?;
            }
            writer.check()?;
        }
        Ok(())
    }
}
