//! Failures of the cluster, of its clock and of the location, and the operator's recoveries.

#![expect(unsafe_code, reason = "test code calls libc directly")]

use super::model::State;
use super::world::{World, plan, poll};
use crate::archive::{LIMIT, status::cluster_status};
use rand::{RngExt as _, seq::IndexedRandom as _};
use std::ffi::CString;
use std::path::PathBuf;
use std::time::Duration;
use std::{fs, mem};
use sternpost_conformance::{backup_tool::BackupTool, wait};

impl World {
    pub async fn kill(&mut self) {
        self.changes().await;
        self.cluster.kill_all();
        self.start();
    }

    /// A clean stop loses nothing.
    pub async fn stop(&mut self) {
        self.settle().await;
        self.changes().await;
        // A linearizable read makes each member apply the changes.
        for nth in 0..self.members {
            State::read(self.cluster.client(nth))
                .await
                .expect("the member answers");
        }
        self.stop_members();
        self.check_latest().await;
        self.start();
    }

    fn stop_members(&mut self) {
        for nth in 0..self.members {
            assert!(self.cluster.stop(nth).code().is_none_or(|code| code == 0));
        }
    }

    pub async fn fail_over(&mut self) {
        self.settle().await;
        let active = cluster_status(&self.cluster)
            .iter()
            .find(|it| it.is_active)
            .map_or(0, |it| it.nth);
        self.cluster.kill(active);
        self.cluster.wait_healthy_all();
        self.client = self.cluster.client((active + 1) % self.members);
        self.changes().await;
        self.compact().await;
        self.settle().await;
        self.cluster.start(active);
        self.client = self.cluster.client(0);
    }

    /// Replaces the cluster by one with the same flags and no data, which is not running yet.
    fn lose_cluster(&mut self) {
        self.is_rolled_back = false;
        self.cluster.kill_all();
        self.cluster = plan(self.members, &self.variables)
            .on(&self.addresses)
            .prepare();
    }

    pub async fn wipe(&mut self) {
        self.lose_cluster();
        self.start();
        self.has_unrelated = true;
        self.begin_history(Vec::new()).await;
    }

    pub async fn second_cluster(&mut self) {
        let first = mem::replace(&mut self.cluster, plan(1, &self.variables).start());
        self.client = self.cluster.client(0);
        self.has_unrelated = true;
        self.begin_history(Vec::new()).await;
        self.cluster = first;
        self.client = self.cluster.client(0);
        let count = self.histories.len();
        self.histories.swap(count - 2, count - 1);
    }

    /// Goes on with one member that lacks archived changes, started with additional variables.
    pub async fn go_back(&mut self, variables: Vec<(String, PathBuf)>) {
        self.settle().await;
        let (copy, shared) = (self.cluster.copy_data(0), self.history().records.clone());
        self.changes().await;
        self.settle().await;
        self.cluster.kill_all();
        self.cluster.restore_data(&copy);
        self.members = 1;
        self.is_rolled_back = variables.is_empty();
        self.cluster
            .set_environment(0, [self.variables.clone(), variables].concat());
        self.start();
        self.cluster.set_environment(0, self.variables.clone());
        let seen = self.state().revision;
        wait::until_async("the revision jumps", LIMIT, || async {
            let state = State::read(self.client.clone()).await.ok()?;
            (state.compact_revision > seen).then_some(())
        })
        .await;
        self.begin_history(shared).await;
        self.check_latest().await;
    }

    /// Restores the first member to any listed revision, and the others to the printed point.
    pub async fn restore_and_carry_on(&mut self) {
        self.lose_cluster();
        let ranges = self.ranges();
        let range = ranges.choose(&mut self.random).expect("there are backups");
        let revision = self.draw_revision(range);
        let mut choice = format!("--timeline {} --at-revision {revision}", range.timeline);
        for nth in 0..self.members {
            let flags = format!(
                "{choice} {}",
                self.cluster.member(nth).restore_flags().join(" ")
            );
            choice = self.run_restore(&flags).expect("the revision is listed").1;
        }
        self.start();
        let state = State::read(self.client.clone())
            .await
            .expect("the cluster answers");
        assert_eq!(state.revision, revision);
        let parent = self.history_of(range);
        self.begin_history(parent.records[..=parent.position(&state)].to_vec())
            .await;
    }

    pub async fn jump_clock(&mut self) {
        self.has_clock_jumped = true;
        let days = *[-400, -1, 1, 400]
            .choose(&mut self.random)
            .expect("not empty");
        for secs in [days * 24 * 3600, 0] {
            fs::write(self.dir.path().join("clock"), secs.to_string())
                .expect("the directory is ours");
            self.changes().await;
            self.settle().await;
        }
    }

    /// Changes survive an outage of the store and a compaction, unless the members restart too.
    pub async fn outage(&mut self) {
        self.settle().await;
        self.swap_location_with_file();
        self.changes().await;
        let expected = self.state().clone();
        self.compact().await;
        let restarts = self.random.random();
        if restarts {
            self.stop_members();
            self.start();
        }
        self.swap_location_with_file();
        self.settle().await;
        let flags = format!(
            "--timeline {} --at-revision {}",
            self.history().timeline,
            expected.revision
        );
        match self.restore(&flags).await {
            Ok(state) if restarts => drop(self.history().position(&state)),
            Ok(state) => assert_eq!(state, expected),
            Err(error) => assert!(restarts, "{error}"),
        }
    }

    /// The swap is atomic, because the server would create a missing directory.
    fn swap_location_with_file(&self) {
        let other = format!("{}.away", self.url);
        let _ = fs::File::create_new(&other);
        let [one, other] =
            [self.url.clone(), other].map(|path| CString::new(path).expect("a path"));
        // SAFETY: both strings outlive the call.
        let result = unsafe {
            libc::renameat2(
                libc::AT_FDCWD,
                one.as_ptr(),
                libc::AT_FDCWD,
                other.as_ptr(),
                libc::RENAME_EXCHANGE,
            )
        };
        assert_eq!(result, 0, "{}", std::io::Error::last_os_error());
    }

    /// Deletes, truncates or changes a file. No restore may be wrong, and the server must repair
    /// the chain.
    pub async fn damage(&mut self) {
        self.settle().await;
        let is_offline = self.random.random();
        if is_offline {
            self.cluster.kill_all();
        }
        let timeline = self.history().timeline.clone();
        let mut files = self.files();
        files.retain(|(id, _)| *id == timeline);
        let (_, file) = files.choose(&mut self.random).expect("there are backups");
        let (mut bytes, kind) = (
            fs::read(file).unwrap_or_default(),
            self.random.random_range(0..3),
        );
        self.trace
            .push(format!("damage {kind} to {}", file.display()));
        self.manual
            .retain(|name| !file.to_string_lossy().contains(name.as_str()));
        let middle = bytes.len() / 2;
        match kind {
            0 => bytes.truncate(middle),
            _ => bytes[middle..]
                .iter_mut()
                .take(8)
                .for_each(|byte| *byte = !*byte),
        }
        fs::write(file, bytes).expect("the file is ours");
        if kind == 2 {
            let _ = fs::remove_file(file);
        }
        if is_offline {
            match self.restore(&format!("--timeline {timeline}")).await {
                Ok(state) => drop(self.history().position(&state)),
                Err(_) => self.check_drill_fails(&["--timeline", &timeline]),
            }
            self.start();
        }
        self.settle().await;
        let extract = [
            "backup",
            "extract",
            &self.url,
            "--prefix=none",
            "--timeline",
            &timeline,
            "--identity",
            &self.identity,
        ];
        poll("the chain is repaired", Duration::from_millis(700), || {
            BackupTool::default().run(&extract).code == 0
        });
        if kind == 1 {
            // A listing can't show changed bytes, so the operator deletes the file.
            let _ = fs::remove_file(file);
        }
    }
}
