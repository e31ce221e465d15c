//! Draws a container, a disk and loads from a seed.
//!
//! Sizes are fractions of the container, up to the point where etcd is killed. Every fifth seed has
//! several times as many clients. Counts have maxima, which keep a seed to seconds of CPU time.

use super::load::{Burst, Call, Data, Load};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use std::ops::Range;
use std::time::Duration;

const LIMITS_MIB: [usize; 3] = [256, 500, 1024];
/// Has no common factor with the number of limits, so 21 consecutive seeds have every combination.
const KINDS: u64 = 7;

#[derive(Debug)]
pub struct Case {
    pub limit_mib: usize,
    /// The time that a sync takes.
    pub syncs: Duration,
    /// These run at the same time.
    pub loads: Vec<Load>,
}

impl Case {
    pub fn draw(seed: u64) -> Self {
        let limit_mib = LIMITS_MIB[seed as usize % LIMITS_MIB.len()];
        let mut rng = StdRng::seed_from_u64(seed);
        let mut kinds = vec![seed % KINDS];
        if rng.random_ratio(1, 3) {
            kinds.push(rng.random_range(0..KINDS));
        }
        let memory_bytes = (limit_mib << 20) / kinds.len();
        let crowd = if seed % 5 == 1 { 6 } else { 1 };
        let mut dice = Dice {
            rng,
            memory_bytes,
            crowd,
        };
        Self {
            limit_mib,
            syncs: Duration::from_millis(dice.pick([0, 2, 10, 25, 25])),
            loads: kinds.into_iter().map(|kind| dice.load(kind)).collect(),
        }
    }
}

struct Dice {
    rng: StdRng,
    /// One load's part of the container.
    memory_bytes: usize,
    /// Multiplies the clients and the calls of a burst.
    crowd: usize,
}

impl Dice {
    fn load(&mut self, kind: u64) -> Load {
        match kind {
            0 => self.burst([Call::Update, Call::Update, Call::Swap], [100, 1000, 4000]),
            1 => self.burst(
                [Call::Put, Call::Update, Call::Get],
                [15_000, 100_000, 1_000_000],
            ),
            2 => {
                let watches = self.pick([100, 1000, 10_000]);
                Load::Watches {
                    connections: (self.crowd * self.percent(30..60) / 1000).min(150_000) / watches,
                    streams: 1,
                    watches,
                    pause: self.pause(),
                }
            }
            3 => {
                let streams = self.pick([1, 4, 500]);
                let connections = self.crowd * self.percent(30..80) / (50_000 * (1 + streams));
                Load::Watches {
                    connections: connections.min(6000 / (1 + streams)),
                    streams,
                    watches: 1,
                    pause: self.pause(),
                }
            }
            4 => {
                let readers = self.pick([1, 1, 4, 16]);
                Load::Lists {
                    data: self.data(15..45, readers),
                    readers: readers * self.crowd,
                    pause: self.pause(),
                }
            }
            5 => {
                let watchers = self.pick([2, 10, 50]);
                Load::Events {
                    data: self.data(20..60, watchers),
                    watchers: watchers * self.crowd,
                    pause: self.pause(),
                }
            }
            _ => {
                let watchers = self.pick([1, 1, 3, 10]);
                Load::Deletion {
                    data: self.data(15..35, watchers),
                    watchers: watchers * self.crowd,
                    pause: self.pause(),
                }
            }
        }
    }

    fn burst(&mut self, calls: [Call; 3], value_bytes: [usize; 3]) -> Load {
        let value_bytes = self.pick(value_bytes);
        let keys =
            (self.crowd * self.percent(5..25) / value_bytes).min(self.rng.random_range(2000..6000));
        Load::Burst(Burst {
            call: self.pick(calls),
            data: Data { keys, value_bytes },
            connections: self.pick([1, 1, 8, 64]),
        })
    }

    /// Data of which this many copies take a percentage of the memory.
    fn data(&mut self, percent: Range<usize>, copies: usize) -> Data {
        let bytes = self.percent(percent) / copies;
        let value_bytes = self.pick([1000, 20_000, 500_000]).max(bytes / 30_000);
        Data {
            keys: bytes.div_ceil(value_bytes),
            value_bytes,
        }
    }

    /// The longest pause exceeds the ten seconds after which a client counts as stalled.
    fn pause(&mut self) -> Duration {
        Duration::from_secs(self.pick([0, 2, 13]))
    }

    fn percent(&mut self, range: Range<usize>) -> usize {
        self.memory_bytes / 100 * self.rng.random_range(range)
    }

    fn pick<T: Copy, const N: usize>(&mut self, choices: [T; N]) -> T {
        choices[self.rng.random_range(0..N)]
    }
}
