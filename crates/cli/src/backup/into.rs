//! `backup extract --into`: puts the keys of a backup into a running cluster.

use super::runtime;
use crate::{
    put_back::{Outcome, PutBack, STEP_KEYS, Tally, Writer},
    remote::RemoteCluster,
};
use std::io::{self, Write as _};
use sternpost_process::text::escape;
use sternpost_proto::mvccpb::KeyValue;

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
        let Tally {
            written,
            changed: kept,
            refused,
            ..
        } = runtime()?.block_on(self.write(cluster, &wishes))?;
        if kept > 0 && !self.overwrites {
            eprintln!("kept {kept} keys that have another value: --overwrite replaces them");
        }
        anyhow::ensure!(
            refused == 0,
            "the server has refused {refused} keys, as listed"
        );
        Ok(if self.is_dry_run {
            format!("{written} keys would change: pass --dry-run=false to apply\n")
        } else {
            format!("{written} keys changed\n")
        })
    }

    async fn write(&self, cluster: &RemoteCluster, wishes: &[PutBack]) -> anyhow::Result<Tally> {
        let mut tally = Tally::default();
        let mut report = |verb: &str, wish: &PutBack, outcome: Outcome| {
            if let Outcome::Written(_) = outcome {
                writeln!(io::stdout(), "{verb}\t{}", escape(&wish.key))?;
            }
            tally.add(&wish.key, outcome)
        };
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
            writer.check()?;
            for (wish, outcome) in existing.iter().zip(writer.write(&existing).await) {
                report("replace", wish, outcome)?;
            }
            writer.check()?;
        }
        Ok(tally)
    }
}
