//! Encrypts and decrypts backups with age, <https://age-encryption.org>.

use crate::error::FetchError;
use age::{
    DecryptError, Decryptor, Encryptor, Identity, IdentityFile, Recipient, pq,
    stream::StreamWriter, x25519,
};
use anyhow::{anyhow, bail};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::{
    fs::{self, File},
    io::{self, BufReader, Read as _, Write},
    path::Path,
    sync::Arc,
};

/// The beginning of each encrypted file.
const MAGIC: &[u8] = b"age-encryption.org/";

/// The encryption keys for a backup location.
#[derive(Clone, Default)]
pub struct Keys {
    /// The public keys that new backups are encrypted for.
    pub recipients: Option<Recipients>,
    /// The secret keys that decrypt backups.
    pub identities: Option<Identities>,
}

/// The age public keys that backups are encrypted for. An empty list is the operator's decision
/// against encryption.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Recipients(Vec<String>);

impl Recipients {
    /// Parses public keys such as `age1...`, or the word `none`. Returns `None` for an empty flag.
    pub fn parse(keys: &[String]) -> anyhow::Result<Option<Self>> {
        let keys: Vec<String> = keys.iter().map(|key| key.trim().to_owned()).collect();
        if keys == ["none"] {
            return Ok(Some(Self(Vec::new())));
        }
        if let Some(wrong) = keys.iter().position(|key| recipient(key).is_none()) {
            // Don't quote the key: it may be a secret key passed by mistake.
            let number = wrong + 1;
            bail!("key {number} is not a public key in the age format, such as age1...");
        }
        Ok((!keys.is_empty()).then_some(Self(keys)))
    }

    /// Whether there is a key to encrypt for.
    #[must_use]
    pub fn encrypts(&self) -> bool {
        !self.0.is_empty()
    }

    /// Encrypts data that fits into memory.
    pub fn encrypt(&self, data: &[u8]) -> io::Result<Vec<u8>> {
        let mut cipher = self.cipher()?;
        let mut encrypted = cipher.update(data)?;
        encrypted.extend(cipher.finish()?);
        Ok(encrypted)
    }

    /// Starts encrypting a file.
    pub fn cipher(&self) -> io::Result<Cipher> {
        let recipients: Vec<_> = self.0.iter().filter_map(|key| recipient(key)).collect();
        let recipients = recipients.iter().map(|it| &**it as &dyn Recipient);
        let encryptor = Encryptor::with_recipients(recipients).map_err(io::Error::other)?;
        let output = Output::default();
        Ok(Cipher {
            writer: encryptor.wrap_output(output.clone())?,
            output,
        })
    }
}

// Accept classic X25519 keys as well as post-quantum keys, because `age-keygen` creates classic
// keys by default.
#[allow(deprecated, reason = "the keys of most users")]
fn recipient(key: &str) -> Option<Box<dyn Recipient + Send>> {
    let classic = key.parse::<x25519::Recipient>();
    let classic = classic.map(|it| Box::new(it) as Box<dyn Recipient + Send>);
    classic.ok().or_else(|| {
        let hybrid = key.parse::<pq::Recipient>().ok()?;
        Some(Box::new(hybrid))
    })
}

/// A file that is being encrypted.
pub struct Cipher {
    writer: StreamWriter<Output>,
    output: Output,
}

/// Buffers encrypted data until `Cipher` returns it.
#[derive(Clone, Default)]
struct Output(Arc<Mutex<Vec<u8>>>);

impl Write for Output {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        self.0.lock().extend_from_slice(data);
        Ok(data.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Cipher {
    /// Encrypts the next chunk, and returns the ciphertext that is ready.
    pub fn update(&mut self, data: &[u8]) -> io::Result<Vec<u8>> {
        self.writer.write_all(data)?;
        Ok(std::mem::take(&mut *self.output.0.lock()))
    }

    /// Returns the remaining ciphertext.
    pub fn finish(self) -> io::Result<Vec<u8>> {
        self.writer.finish()?;
        Ok(std::mem::take(&mut *self.output.0.lock()))
    }
}

/// Secret keys.
#[derive(Clone)]
pub struct Identities(Arc<Vec<Box<dyn Identity + Send + Sync>>>);

impl Identities {
    /// Reads an identity file in the format of `age-keygen`.
    pub fn read(path: &Path) -> anyhow::Result<Self> {
        let wrong = |error: &dyn std::fmt::Display| anyhow!("{}: {error}", path.display());
        let text = sternpost_text::read_file(path).map_err(|error| wrong(&error))?;
        // Editors and YAML add spaces, which age doesn't accept.
        let lines = text.lines().map(str::trim);
        let text = lines.collect::<Vec<_>>().join("\n");
        // Parse errors give the line number, but not the line's secret content.
        let keys = IdentityFile::from_buffer(text.as_bytes()).map_err(|error| wrong(&error))?;
        let keys = keys.into_identities().map_err(|error| wrong(&error))?;
        if keys.is_empty() {
            Err(wrong(&"the file contains no age secret key"))
        } else {
            Ok(Self(Arc::new(keys)))
        }
    }

    /// Decrypts data that fits into memory.
    pub fn decrypt(&self, data: &[u8], bytes_max: u64) -> anyhow::Result<Vec<u8>> {
        let mut decrypted = Vec::new();
        let reader = self.reader(data)?;
        reader.take(bytes_max).read_to_end(&mut decrypted)?;
        Ok(decrypted)
    }

    fn reader<'r, R: io::Read + 'r>(&self, input: R) -> Result<impl io::Read + 'r, FetchError> {
        let keys = self.0.iter().map(|key| &**key as &dyn Identity);
        let opened = Decryptor::new(input).and_then(|it| it.decrypt(keys));
        opened.map_err(|error| match error {
            DecryptError::NoMatchingKeys => FetchError::Inaccessible(WRONG_IDENTITY.to_owned()),
            error => FetchError::Damaged(error.to_string()),
        })
    }
}

/// Whether a file begins like an encrypted one.
pub fn is_encrypted(path: &Path) -> io::Result<bool> {
    let mut begin = Vec::new();
    File::open(path)?
        .take(MAGIC.len() as u64)
        .read_to_end(&mut begin)?;
    Ok(begin == MAGIC)
}

/// Replaces a file by its decrypted content, if it is encrypted.
pub fn decrypt_file(path: &Path, identities: Option<&Identities>) -> Result<(), FetchError> {
    let local = |error: io::Error| FetchError::local(path, &error);
    if !is_encrypted(path).map_err(local)? {
        return Ok(());
    }
    let identities = identities.ok_or_else(|| FetchError::Local(NO_IDENTITY.to_owned()))?;
    let input = BufReader::new(File::open(path).map_err(local)?);
    let mut reader = identities.reader(input)?;
    let decrypted = path.with_extension("decrypted");
    let mut output = File::create(&decrypted).map_err(local)?;
    // Only errors of the operating system have a code.
    io::copy(&mut reader, &mut output).map_err(|error| match error.raw_os_error() {
        Some(_) => local(error),
        None => FetchError::Damaged(error.to_string()),
    })?;
    fs::rename(&decrypted, path).map_err(local)
}

const WRONG_IDENTITY: &str =
    "the backup is encrypted for another key: pass that secret key with --identity";

/// The error for an encrypted backup without a secret key.
pub(crate) const NO_IDENTITY: &str =
    "the backup is encrypted: pass the secret key file with --identity";

#[cfg(test)]
#[allow(deprecated, reason = "classic keys, which are short")]
mod tests {
    use super::*;
    use age::secrecy::ExposeSecret as _;

    /// A key pair: the public key, and a file with the secret one.
    fn keys(dir: &Path) -> (String, Identities) {
        let secret = x25519::Identity::generate();
        let path = dir.join(secret.to_public().to_string());
        let text = secret.to_string();
        let text = format!(
            "\u{feff}# created: today\r\n  {} \r\n  \r\n",
            text.expose_secret()
        );
        fs::write(&path, text).unwrap();
        (
            secret.to_public().to_string(),
            Identities::read(&path).unwrap(),
        )
    }

    #[test]
    fn every_recipient_can_decrypt() {
        let dir = tempfile::tempdir().unwrap();
        let (all, other) = ([keys(dir.path()), keys(dir.path())], keys(dir.path()));
        let public = all.each_ref().map(|(public, _)| format!(" {public} "));
        let recipients = Recipients::parse(&public).unwrap().unwrap();
        let data = vec![7; 200_000];
        let encrypted = recipients.encrypt(&data).unwrap();
        let path = dir.path().join("file");
        for (_, identities) in &all {
            assert_eq!(identities.decrypt(&encrypted, u64::MAX).unwrap(), data);
            fs::write(&path, &encrypted).unwrap();
            decrypt_file(&path, Some(identities)).unwrap();
            assert_eq!(fs::read(&path).unwrap(), data);
        }
        // The file is now plaintext, so no key is needed.
        decrypt_file(&path, None).unwrap();
        assert!(other.1.decrypt(&encrypted, u64::MAX).is_err());
        fs::write(&path, &encrypted).unwrap();
        let refused = |identities| decrypt_file(&path, identities).unwrap_err();
        assert_eq!(refused(None), FetchError::Local(NO_IDENTITY.to_owned()));
        assert!(matches!(
            refused(Some(&other.1)),
            FetchError::Inaccessible(_)
        ));
        fs::write(&path, &encrypted[..100_000]).unwrap();
        assert!(matches!(refused(Some(&all[0].1)), FetchError::Damaged(_)));
    }

    #[test]
    fn joined_identity_files_are_read_completely_or_refused() {
        let [one, two] = [(); 2].map(|()| x25519::Identity::generate().to_string());
        let file = tempfile::NamedTempFile::new().unwrap();
        let read = |joint: &str| {
            let text = [one.expose_secret(), joint, two.expose_secret()].concat();
            fs::write(file.path(), text).unwrap();
            Identities::read(file.path()).map(|keys| keys.0.len())
        };
        assert_eq!(read("\r\n").unwrap(), 2);
        assert!(read("").is_err() && read("\n\u{feff}").is_err());
    }

    #[test]
    fn a_secret_key_is_never_quoted() {
        let secret = x25519::Identity::generate().to_string();
        let secret = secret.expose_secret().to_owned();
        let refused = Recipients::parse(std::slice::from_ref(&secret))
            .unwrap_err()
            .to_string();
        assert!(refused.contains("key 1 is not a public key"), "{refused}");
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("key");
        fs::write(&path, format!("{secret}x\n")).unwrap();
        let refused = Identities::read(&path).err().unwrap().to_string();
        assert!(!refused.contains(&secret[4..30]), "{refused}");
        assert_eq!(Recipients::parse(&[]).unwrap(), None);
    }
}
