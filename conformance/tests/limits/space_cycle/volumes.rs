//! The members' volumes, and a thread that watches their free space.

use super::run::LIMIT;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};
use sternpost_conformance::cluster::Cluster;
use sternpost_conformance::volume::space::Space;
use sternpost_conformance::wait;

/// The texts of ENOSPC in errors of RocksDB and of the raft log.
const ERRORS: [&str; 2] = ["IO error: No space left", "os error 28"];

/// Longer than the interval at which an idle member measures its volume.
const STEADY_FOR: Duration = Duration::from_millis(1200);

pub struct Volumes {
    spaces: Arc<Vec<Space>>,
    least_free: Arc<AtomicU64>,
    /// The errors in the logs that a foreign file has caused.
    excused_errors: usize,
}

impl Volumes {
    /// Mounts a volume for the data directory of each member.
    pub fn mount(cluster: &Cluster, bytes: u64) -> Result<Self, String> {
        let spaces = (0..cluster.size()).map(|nth| {
            let space = Space::create(bytes)?;
            cluster.place_data(nth, space.path());
            Ok(space)
        });
        let spaces = Arc::new(spaces.collect::<Result<Vec<_>, String>>()?);
        let least_free = Arc::new(AtomicU64::new(u64::MAX));
        let (watched, least) = (Arc::downgrade(&spaces), least_free.clone());
        std::thread::spawn(move || {
            while let Some(free) = watched
                .upgrade()
                .and_then(|all| all.iter().map(Space::free_bytes).min())
            {
                least.fetch_min(free, Relaxed);
                std::thread::sleep(Duration::from_millis(3));
            }
        });
        Ok(Self {
            spaces,
            least_free,
            excused_errors: 0,
        })
    }

    pub fn all(&self) -> &[Space] {
        &self.spaces
    }

    /// Waits until the members no longer change the size of their files.
    pub fn wait_until_steady(&self) {
        let free = || Vec::from_iter(self.spaces.iter().map(Space::free_bytes));
        let (mut last, mut since) = (free(), Instant::now());
        wait::until("the free space is steady", LIMIT, || {
            if std::mem::replace(&mut last, free()) != last {
                since = Instant::now();
            }
            (since.elapsed() >= STEADY_FOR).then_some(())
        });
    }

    /// Asserts that no volume was full since [`Self::excuse`].
    pub fn assert_never_full(&self, cluster: &Cluster) {
        let errors = errors(cluster);
        assert!(errors.len() == self.excused_errors, "{:?}", errors.last());
        assert!(self.least_free() > 0, "a volume was full");
    }

    pub fn least_free(&self) -> u64 {
        self.least_free.load(Relaxed)
    }

    /// Forgets that a foreign file has filled the volumes.
    pub fn excuse(&mut self, cluster: &Cluster) {
        self.excused_errors = errors(cluster).len();
        self.least_free.store(u64::MAX, Relaxed);
    }
}

fn errors(cluster: &Cluster) -> Vec<String> {
    let logs: String = (0..cluster.size())
        .map(|nth| cluster.member(nth).log_text())
        .collect();
    let is_error = |line: &&str| ERRORS.iter().any(|text| line.contains(text));
    logs.lines().filter(is_error).map(str::to_owned).collect()
}
