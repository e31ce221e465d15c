//! The tables of the results page, and the sections that fill each.

/// A table of the page.
pub struct Table {
    /// Its name in the page's marks. As a value of `--only`, it selects all its sections.
    pub name: &'static str,
    /// The names of its sections.
    pub sections: &'static [&'static str],
}

/// The table of a run without `--only`.
pub const MAIN: Table = Table {
    name: "main",
    sections: &[
        "cluster",
        "failover",
        "capped",
        "hot-keys",
        "watch-progress",
        "same-limit",
        "pods",
        "txn-mixed",
        "watch-lat",
        "api-server",
        "load-1m",
        "defragment",
        "neighbours",
        "catch-up",
        "medium-cluster",
    ],
};

/// Stores beyond etcd's recommended size, which take hours and up to 40 GB of disk.
pub const LARGE: Table = Table {
    name: "large",
    sections: &["pods-4g", "large-cluster", "large-store", "large-backup"],
};

/// All tables.
pub const TABLES: [Table; 2] = [MAIN, LARGE];
