//! `backup extract`: recovers the keys under a prefix from a backup.

use super::{Backups, IdentityFlag, MomentFlags, Recovery, into::PutInto};
use crate::{failure::Failure, remote::ClusterFlags, source::SourceFlags};
use anyhow::anyhow;
use clap::{Args, ValueEnum};
use std::{
    collections::BTreeMap,
    fs,
    io::{self, Write},
    os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _},
    path::{Path, PathBuf},
};
use sternpost_backup::Location;
use sternpost_proto::mvccpb::KeyValue;

/// Recover the keys under a prefix from a backup, as of a point in time
///
/// Prints the keys, writes them to files, or puts them into a running cluster. --into is a dry run
/// unless you pass --dry-run=false. It creates the keys that are missing, and deletes none. With
/// --into or --as=commands, the command skips keys that had a lease, such as locks. To revert one
/// mistake, `undo` is simpler.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  {bin} backup extract --url /backups/etcd --prefix /registry/deployments/shop/
  {bin} backup extract --url /backups/etcd --prefix /config/ \\
    --at-time 2026-12-24T10:15:00Z --to /tmp/config
  {bin} backup extract s3://backups/etcd --prefix /config/ --into 127.0.0.1:2379 --dry-run=false")]
pub struct Extract {
    /// Directory or URL of the backups; append the cluster ID if several clusters share it
    #[arg(long, required_unless_present = "location")]
    url: Option<String>,
    /// Alternative to --url
    #[arg(value_name = "URL", conflicts_with = "url")]
    location: Option<String>,
    /// Prefix of the keys to extract
    #[arg(long, required = true)]
    prefix: String,
    #[command(flatten)]
    moment: MomentFlags,
    #[command(flatten)]
    identity: IdentityFlag,
    /// Format in which keys are printed
    #[arg(long = "as", value_enum, default_value = "json", value_name = "FORM")]
    form: Form,
    /// Write each value to a file in this directory instead of printing it
    #[arg(long, value_name = "DIRECTORY", conflicts_with = "into",
        value_hint = clap::ValueHint::DirPath)]
    to: Option<PathBuf>,
    /// Put the keys into the cluster at these endpoints, as HOST:PORT,...
    #[arg(long, value_name = "ENDPOINTS")]
    into: Option<String>,
    /// With --into: only show what would change; pass false to apply the changes
    #[arg(long, value_name = "true|false", default_value = "true", num_args = 0..=1,
        require_equals = true, default_missing_value = "true", action = clap::ArgAction::Set)]
    dry_run: bool,
    /// With --into: also replace keys that have another value, which loses their newer writes
    #[arg(long, requires = "into")]
    overwrite: bool,
    /// Also put keys that had a lease. They are put without a lease, so they never expire
    #[arg(long)]
    include_leased: bool,
    #[command(flatten)]
    source: SourceFlags,
}

/// How keys are printed.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum Form {
    /// One JSON object per line, with key and value in base64, as etcdctl prints them
    Json,
    /// Shell commands that put the keys with etcdctl
    Commands,
}

impl Extract {
    /// Runs the command.
    pub fn run(&self) -> Result<String, Failure> {
        let argument = |error| Failure::Arguments(format!("--url: {error}"));
        Location::parse(self.url()).map_err(argument)?;
        let cluster = self.into.as_ref().map(|into| {
            let urls = self.source.options("--into", into)?.urls;
            ClusterFlags::of(urls, self.source.clone()).open()
        });
        let cluster = cluster.transpose().map_err(Failure::arguments)?;
        let mut keys = (self.moment)
            .read(self.url(), &self.identity, |source| self.keys(&source))
            .map_err(Failure::work)?;
        let puts = cluster.is_some() || self.to.is_none() && matches!(self.form, Form::Commands);
        if puts && !self.include_leased {
            skip_leased(&mut keys);
        }
        if let Some(cluster) = cluster {
            let into = PutInto {
                is_dry_run: self.dry_run,
                overwrites: self.overwrite,
            };
            return into.put(&cluster, keys).map_err(Failure::work);
        }
        let written = match &self.to {
            Some(directory) => write_files(directory, &self.prefix, &keys),
            None => print(self.form, &keys, &mut io::stdout().lock()).map_err(anyhow::Error::from),
        };
        written.map_err(Failure::work)?;
        eprintln!("extracted {} keys", keys.len());
        Ok(String::new())
    }

    fn url(&self) -> &str {
        let url = self.url.as_ref().or(self.location.as_ref());
        url.expect("the parser requires one")
    }

    /// The keys at the selected point in time, sorted.
    fn keys(&self, source: &Backups) -> anyhow::Result<Vec<KeyValue>> {
        let mut recovery = Recovery::open(source, self.moment.moment())?;
        let mut keys = BTreeMap::new();
        let prefix = self.prefix.as_bytes();
        recovery.each_change(&mut |changed, _| {
            apply(&mut keys, prefix, changed);
            Ok(())
        })?;
        eprintln!("{}", recovery.summary());
        Ok(keys.into_values().collect())
    }
}

/// A lock or a registration without its lease would outlive its owner for ever.
fn skip_leased(keys: &mut Vec<KeyValue>) {
    let skipped = keys.extract_if(.., |kv| kv.lease != 0).count();
    if skipped > 0 {
        eprintln!(
            "skipped {skipped} keys that had a lease: --include-leased puts them without one, so that they never expire"
        );
    }
}

/// Applies a put or a deletion to `keys`, if the changed key starts with `prefix`.
fn apply(keys: &mut BTreeMap<Vec<u8>, KeyValue>, prefix: &[u8], changed: KeyValue) {
    if changed.key.starts_with(prefix) {
        match changed.version {
            0 => keys.remove(&changed.key[..]),
            _ => keys.insert(changed.key.to_vec(), changed),
        };
    }
}

fn print(form: Form, keys: &[KeyValue], out: &mut dyn Write) -> io::Result<()> {
    for kv in keys {
        match form {
            Form::Json => {
                let encoded = |bytes: &[u8]| base64::Engine::encode(&BASE64, bytes);
                let line = serde_json::json!({
                    "key": encoded(&kv.key),
                    "create_revision": kv.create_revision,
                    "mod_revision": kv.mod_revision,
                    "version": kv.version,
                    "value": encoded(&kv.value),
                    "lease": kv.lease,
                });
                writeln!(out, "{line}")?;
            }
            Form::Commands => writeln!(out, "{}", command(kv))?,
        }
    }
    Ok(())
}

const BASE64: base64::engine::GeneralPurpose = base64::engine::general_purpose::STANDARD;

/// Returns a shell command that puts a key. The command passes the value through a pipe, because
/// the value may be long or binary.
fn command(kv: &KeyValue) -> String {
    if kv.value.is_empty() {
        // etcdctl refuses an empty pipe.
        return format!("etcdctl put -- {} ''", quoted(&kv.key));
    }
    format!(
        "printf %s {} | base64 -d | etcdctl put -- {}",
        base64::Engine::encode(&BASE64, &kv.value),
        quoted(&kv.key)
    )
}

/// Quotes a key as a shell argument.
fn quoted(key: &[u8]) -> String {
    match std::str::from_utf8(key) {
        Ok(text) if !text.contains(char::is_control) => {
            format!("'{}'", text.replace('\'', r"'\''"))
        }
        // Use `$'...'` only for control characters and invalid UTF-8, which plain quotes can't
        // express, because that syntax needs bash or zsh.
        _ => {
            let bytes = key.iter().map(|byte| format!("\\x{byte:02x}"));
            format!("$'{}'", bytes.collect::<String>())
        }
    }
}

/// Writes each value to a file. The file name is the key without the prefix. All bytes except ASCII
/// letters, digits, `-`, `_` and non-leading dots are percent-encoded. A long name is split
/// into directories.
fn write_files(directory: &Path, prefix: &str, keys: &[KeyValue]) -> anyhow::Result<()> {
    let path_error = |path: &Path, error: io::Error| anyhow!("{}: {error}", path.display());
    // The names of the files reveal the keys.
    let mut private = fs::DirBuilder::new();
    private.recursive(true).mode(0o700);
    private
        .create(directory)
        .map_err(|error| path_error(directory, error))?;
    for kv in keys {
        let path = directory.join(split_long(&file_name(&kv.key[prefix.len()..])));
        let parent = path.parent().unwrap_or(directory);
        private
            .create(parent)
            .map_err(|error| path_error(parent, error))?;
        let mut options = fs::OpenOptions::new();
        // Never overwrite an existing file: it may contain the user's work.
        let file = options.write(true).create_new(true).mode(0o600).open(&path);
        let written = file.and_then(|mut file| file.write_all(&kv.value));
        written.map_err(|error| path_error(&path, error))?;
    }
    Ok(())
}

/// Splits a name that is too long for a file. A `+` marks both sides of each split, so that no part
/// is `..` or the name of another key.
fn split_long(name: &str) -> String {
    const NAME_BYTES_MAX: usize = 255;
    if name.len() <= NAME_BYTES_MAX {
        return name.to_owned();
    }
    let parts = name
        .as_bytes()
        .chunks(NAME_BYTES_MAX - 2)
        .map(String::from_utf8_lossy);
    parts.collect::<Vec<_>>().join("+/+")
}

fn file_name(key: &[u8]) -> String {
    let mut name = String::new();
    for (index, byte) in key.iter().enumerate() {
        let is_plain = byte.is_ascii_alphanumeric() || b"-_".contains(byte);
        if is_plain || *byte == b'.' && index > 0 {
            name.push(char::from(*byte))
        } else {
            name += &format!("%{byte:02X}")
        }
    }
    if name.is_empty() {
        "%".to_owned()
    } else {
        name
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn kv(key: &'static [u8], value: &'static [u8]) -> KeyValue {
        KeyValue {
            key: key.into(),
            value: value.into(),
            ..Default::default()
        }
    }

    #[test]
    fn key_is_quoted_as_one_shell_argument() {
        for (key, word) in [
            (&b"/a b"[..], "'/a b'"),
            (b"a'; rm -rf /; '", r"'a'\''; rm -rf /; '\'''"),
            (b"$(id)`id`", "'$(id)`id`'"),
            (b"a\nb", r"$'\x61\x0a\x62'"),
            (b"\xff", r"$'\xff'"),
        ] {
            assert_eq!(quoted(key), word);
        }
        let command = command(&kv(b"-key", b"\0value"));
        assert_eq!(
            command,
            "printf %s AHZhbHVl | base64 -d | etcdctl put -- '-key'"
        );
    }

    #[test]
    fn file_names_cannot_escape_the_directory() {
        for (key, name) in [
            (&b"web"[..], "web"),
            (b"a/../b", "a%2F..%2Fb"),
            (b"..", "%2E."),
            (b"", "%"),
            ("ü%".as_bytes(), "%C3%BC%25"),
        ] {
            assert_eq!(file_name(key), name);
        }
        let dir = tempfile::tempdir().unwrap();
        let keys = [kv(b"/x/a", b"1"), kv(b"/x/a/b", b"2")];
        write_files(dir.path(), "/x/", &keys).unwrap();
        assert_eq!(fs::read(dir.path().join("a%2Fb")).unwrap(), b"2");
        let again = write_files(dir.path(), "/x/", &keys)
            .unwrap_err()
            .to_string();
        assert!(again.contains("exists"), "{again}");
    }

    #[test]
    fn other_users_cannot_list_the_extracted_keys() {
        use std::os::unix::fs::MetadataExt as _;
        let dir = tempfile::tempdir().unwrap();
        let to = dir.path().join("keys");
        write_files(&to, "", &[kv(b"a", b"1")]).unwrap();
        assert_eq!(fs::metadata(to).unwrap().mode() & 0o077, 0);
    }

    #[test]
    fn long_keys_and_empty_values_are_extracted() {
        let dir = tempfile::tempdir().unwrap();
        let keys = [
            kv(&[b'n'; 253], b"1"),
            kv(&[b'n'; 256], b"2"),
            kv(&[b'.'; 506], b"3"),
        ];
        write_files(dir.path(), "", &keys).unwrap();
        assert_eq!(
            fs::read(dir.path().join("n".repeat(253) + "+/+nnn")).unwrap(),
            b"2"
        );
        assert_eq!(command(&kv(b"k", b"")), "etcdctl put -- 'k' ''");
    }

    #[test]
    fn changes_apply_only_below_the_prefix() {
        let mut keys = BTreeMap::new();
        for (key, version) in [(b"/x/a", 1), (b"/x/b", 1), (b"/y/a", 1), (b"/x/a", 0)] {
            let changed = KeyValue {
                version,
                ..kv(key, b"v")
            };
            apply(&mut keys, b"/x/", changed);
        }
        assert_eq!(keys.into_keys().collect::<Vec<_>>(), [b"/x/b"]);
    }

    #[test]
    fn a_lock_is_not_put_back() {
        let lock = KeyValue {
            lease: 7,
            ..kv(b"lock", b"")
        };
        let mut keys = vec![kv(b"config", b"v"), lock];
        skip_leased(&mut keys);
        assert_eq!(keys, [kv(b"config", b"v")]);
    }
}
