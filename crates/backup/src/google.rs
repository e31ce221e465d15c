//! Configures the client of Google Cloud Storage from environment variables.

use crate::{
    credentials::{self, Provider},
    environment::{check_url, settings, variable},
    error::store_error,
};
use anyhow::{anyhow, bail};
use async_trait::async_trait;
use object_store::{
    CredentialProvider,
    gcp::{
        GcpCredential, GcpCredentialProvider, GoogleCloudStorage, GoogleCloudStorageBuilder,
        GoogleConfigKey,
    },
};
use parking_lot::Mutex;
use serde_json::Value;
use std::{fmt, sync::Arc};

/// Creates the client of a bucket.
pub fn open(bucket: &str) -> anyhow::Result<GoogleCloudStorage> {
    credentials::check(Provider::Google, |name| variable(name).is_some())?;
    // `object_store` reads these variables itself, so they are checked untrimmed.
    for name in ["GCE_METADATA_HOST", "GCE_METADATA_IP"] {
        if let Some(host) = variable(name).and(std::env::var(name).ok()) {
            check_url(name, &format!("http://{host}/"))?;
        }
    }
    // Keys are deleted one at a time, and not every compatible server has the batch endpoint.
    let mut builder = GoogleCloudStorageBuilder::new().with_disable_bulk_delete(true);
    let mut account_file = None;
    for (key, value) in settings::<GoogleConfigKey>("GOOGLE_")? {
        match key {
            GoogleConfigKey::ServiceAccount => account_file = Some(value),
            _ => builder = builder.with_config(key, value),
        }
    }
    builder = builder.with_bucket_name(bucket);
    let has_key = variable("GOOGLE_SERVICE_ACCOUNT_KEY").is_some();
    if has_key && account_file.is_some() {
        bail!("GOOGLE_SERVICE_ACCOUNT and GOOGLE_SERVICE_ACCOUNT_KEY are both set: unset one");
    }
    let path = account_file.or_else(|| variable("GOOGLE_APPLICATION_CREDENTIALS"));
    if let Some(path) = path.filter(|_| !has_key) {
        builder = KeyFile::attach(builder, path)?;
    }
    builder.build().map_err(store_error)
}

/// The key file of a service account. It is loaded again when its content changes.
struct KeyFile {
    path: String,
    builder: GoogleCloudStorageBuilder,
    /// The file's content, and the source of tokens for that key.
    loaded: Mutex<Option<(Value, GcpCredentialProvider)>>,
}

impl KeyFile {
    /// Makes `builder` take its tokens from the file at `path`.
    fn attach(
        builder: GoogleCloudStorageBuilder,
        path: String,
    ) -> anyhow::Result<GoogleCloudStorageBuilder> {
        if path.starts_with('{') {
            bail!(
                "GOOGLE_SERVICE_ACCOUNT and GOOGLE_APPLICATION_CREDENTIALS take a file name: put the key itself in GOOGLE_SERVICE_ACCOUNT_KEY"
            );
        }
        let file = Self {
            path,
            builder,
            loaded: Mutex::default(),
        };
        file.tokens()?;
        // The key may also name the store's URL.
        let builder = file.builder_with(&file.read()?);
        Ok(builder.with_credentials(Arc::new(file)))
    }

    fn tokens(&self) -> anyhow::Result<GcpCredentialProvider> {
        let key = self.read()?;
        let mut loaded = self.loaded.lock();
        if let Some((_, tokens)) = loaded.as_ref().filter(|(known, _)| *known == key) {
            return Ok(tokens.clone());
        }
        let store = self.builder_with(&key).build();
        let store = store.map_err(|error| self.error(store_error(error)))?;
        *loaded = Some((key, store.credentials().clone()));
        Ok(store.credentials().clone())
    }

    fn read(&self) -> anyhow::Result<Value> {
        let text = sternpost_text::read_file(&self.path).map_err(|error| self.error(error))?;
        match serde_json::from_str::<Value>(&text) {
            Ok(key) if key.is_object() => Ok(key),
            // The error of `object_store` would quote the value.
            Ok(_) => Err(self.error("it is not a JSON object; download the key again")),
            Err(error) => Err(self.error(format!("{error}; it must be one key in JSON"))),
        }
    }

    fn builder_with(&self, key: &Value) -> GoogleCloudStorageBuilder {
        let builder = self.builder.clone();
        match key["type"].as_str() {
            None | Some("service_account") => builder.with_service_account_key(key.to_string()),
            // `object_store` takes other credentials, such as gcloud's for a user, only as a path.
            Some(_) => builder.with_application_credentials(&self.path),
        }
    }

    fn error(&self, cause: impl fmt::Display) -> anyhow::Error {
        anyhow!("Google's key file {}: {cause}", self.path)
    }
}

#[async_trait]
impl CredentialProvider for KeyFile {
    type Credential = GcpCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<GcpCredential>> {
        let tokens = self
            .tokens()
            .map_err(|error| object_store::Error::Generic {
                store: "GCS",
                source: error.to_string().into(),
            })?;
        tokens.get_credential().await
    }
}

impl fmt::Debug for KeyFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.path)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(id: &str) -> String {
        let key = serde_json::json!({
            "private_key": "", "private_key_id": id, "client_email": "",
            "disable_oauth": true, "gcs_base_url": "http://127.0.0.1",
        });
        format!("{key:#}")
    }

    fn key_file(dir: &tempfile::TempDir) -> KeyFile {
        KeyFile {
            path: dir.path().join("key.json").display().to_string(),
            builder: GoogleCloudStorageBuilder::new().with_bucket_name("b"),
            loaded: Mutex::default(),
        }
    }

    fn tokens(file: &KeyFile, text: &str) -> anyhow::Result<GcpCredentialProvider> {
        std::fs::write(&file.path, text).unwrap();
        file.tokens()
    }

    #[test]
    fn a_key_file_is_loaded_again_only_after_a_change() {
        let dir = tempfile::tempdir().unwrap();
        let file = key_file(&dir);
        let first = tokens(&file, &key("old")).unwrap();
        assert!(Arc::ptr_eq(&first, &tokens(&file, &key("old")).unwrap()));
        assert!(!Arc::ptr_eq(&first, &tokens(&file, &key("new")).unwrap()));
    }

    #[test]
    fn a_key_file_may_be_saved_on_windows_but_not_joined() {
        let dir = tempfile::tempdir().unwrap();
        let file = key_file(&dir);
        let saved = format!("\u{feff}{}", key("a").replace('\n', "\r\n"));
        assert!(tokens(&file, &saved).is_ok());
        let refused = tokens(&file, &key("a").repeat(2)).unwrap_err().to_string();
        assert!(
            refused.contains("key.json: trailing characters at line 7"),
            "{refused}"
        );
    }
}
