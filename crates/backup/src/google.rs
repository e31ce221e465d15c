//! Configures the client of Google Cloud Storage from environment variables.

use crate::{
    credentials::{self, Provider},
    environment::{check_url, settings, variable},
    error::store_error,
};
use anyhow::bail;
use async_trait::async_trait;
use object_store::{
    CredentialProvider,
    gcp::{GcpCredential, GcpCredentialProvider, GoogleCloudStorage, GoogleCloudStorageBuilder},
};
use parking_lot::Mutex;
use std::{fmt, fs, sync::Arc};

/// Creates the client of a bucket.
pub fn open(bucket: &str) -> anyhow::Result<GoogleCloudStorage> {
    credentials::check(Provider::Google, |name| variable(name).is_some())?;
    // `object_store` reads these variables itself, so they are checked untrimmed.
    for name in ["GCE_METADATA_HOST", "GCE_METADATA_IP"] {
        if let Some(host) = variable(name).and(std::env::var(name).ok()) {
            check_url(name, &format!("http://{host}/"))?;
        }
    }
    let mut builder = GoogleCloudStorageBuilder::new();
    for (key, value) in settings("GOOGLE_")? {
        builder = builder.with_config(key, value);
    }
    builder = builder.with_bucket_name(bucket);
    let files = ["GOOGLE_SERVICE_ACCOUNT", "GOOGLE_APPLICATION_CREDENTIALS"];
    if let Some(path) = files.into_iter().find_map(variable) {
        if path.starts_with('{') {
            bail!(
                "{} take a file name: put the key itself in GOOGLE_SERVICE_ACCOUNT_KEY",
                files.join(" and ")
            );
        }
        let file = KeyFile {
            path,
            builder: builder.clone(),
            loaded: Mutex::default(),
        };
        builder = builder.with_credentials(Arc::new(file));
    }
    builder.build().map_err(store_error)
}

/// The key file of a service account. It is loaded again when its content changes.
struct KeyFile {
    path: String,
    builder: GoogleCloudStorageBuilder,
    /// The file's content, and the source of tokens for that key.
    loaded: Mutex<Option<(Vec<u8>, GcpCredentialProvider)>>,
}

impl KeyFile {
    fn tokens(&self) -> object_store::Result<GcpCredentialProvider> {
        // If the file is unreadable, `build` reports why.
        let content = fs::read(&self.path).unwrap_or_default();
        let mut loaded = self.loaded.lock();
        if let Some((_, tokens)) = loaded.as_ref().filter(|(known, _)| *known == content) {
            return Ok(tokens.clone());
        }
        let tokens = self.builder.clone().build()?.credentials().clone();
        *loaded = Some((content, tokens.clone()));
        Ok(tokens)
    }
}

#[async_trait]
impl CredentialProvider for KeyFile {
    type Credential = GcpCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<GcpCredential>> {
        self.tokens()?.get_credential().await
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

    #[test]
    fn a_key_file_is_loaded_again_only_after_a_change() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("key.json").display().to_string();
        let builder = GoogleCloudStorageBuilder::new().with_bucket_name("b");
        let file = KeyFile {
            builder: builder.with_service_account_path(&path),
            path,
            loaded: Mutex::default(),
        };
        let tokens = |id: &str| {
            let key = serde_json::json!({
                "private_key": "", "private_key_id": id, "client_email": "",
                "disable_oauth": true, "gcs_base_url": "http://127.0.0.1",
            });
            fs::write(&file.path, key.to_string()).unwrap();
            file.tokens().unwrap()
        };
        let first = tokens("old");
        assert!(Arc::ptr_eq(&first, &tokens("old")));
        assert!(!Arc::ptr_eq(&first, &tokens("new")));
    }
}
