//! Fuzz target for the parsers of the configuration.

use super::{Config, Url, load};
use std::fs;
use tempfile::TempDir;

/// Parses arbitrary bytes. The first byte selects whether the rest is a command line, environment
/// variables, a config file or a URL. Parsing must never panic, and an accepted URL must survive
/// being printed and parsed again.
pub fn fuzz_config(data: &[u8]) {
    thread_local! {
        static TEMP_DIR: TempDir = TempDir::new().expect("a temporary directory");
    }
    let Some((kind, data)) = data.split_first() else {
        return;
    };
    let text = String::from_utf8_lossy(data);
    let lines = text.split('\n');
    // Flags such as `--config-file` must not make the fuzzer read other files.
    let lines = lines.filter(|line| !line.to_lowercase().contains("config"));
    match kind % 4 {
        0 => {
            let words: Vec<String> = lines.map(str::to_owned).collect();
            let _ = load(&words, &[]);
        }
        1 => {
            let pair = |line: &str| {
                let (name, value) = line.split_once('=')?;
                Some((format!("ETCD_{name}"), value.to_owned()))
            };
            let _ = load(&[], &lines.filter_map(pair).collect::<Vec<_>>());
        }
        2 => TEMP_DIR.with(|dir| {
            let path = dir.path().join("config");
            fs::write(&path, data).expect("the config file is written");
            let path = path.to_string_lossy();
            let _ = load(&[format!("--config-file={path}")], &[]);
        }),
        _ => {
            let _ = Config::parse_cluster(&text);
            if let Ok(url) = Url::parse(&text) {
                let again = Url::parse(&url.to_string());
                assert_eq!(again, Ok(url));
            }
        }
    }
}
