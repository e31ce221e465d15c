//! `--sternpost-root-password-file`: enables authentication before the first client is served.

use super::auth;
use crate::{
    actor::{Actor, Client, Connection},
    error::ApiError,
    services::Services,
};
use anyhow::anyhow;
use bytes::Bytes;
use std::{env, io, sync::Arc, time::Duration};
use sternpost_auth::{Credentials, Passwords, RawCredential};
use sternpost_config::Config;
use sternpost_proto::etcdserverpb as pb;
use sternpost_storage::layout::{self, Marker};
use tonic::Status;

const ROOT: &str = "root";
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// The password with which the user `root` is created.
pub struct RootPassword(String);

impl RootPassword {
    /// Reads the file, without its trailing newline; `None` if the flag is not set.
    pub fn read(config: &Config) -> anyhow::Result<Option<Self>> {
        let path = &config.sternpost_root_password_file;
        if path.as_os_str().is_empty() {
            return Ok(None);
        }
        let failed =
            |why: &str| anyhow!("--sternpost-root-password-file {}: {why}", path.display());
        let password =
            sternpost_text::read_line(path).map_err(|error| failed(&error.to_string()))?;
        if password.is_empty() || Passwords::check(&password).is_err() {
            return Err(failed("the password must be 1 to 72 bytes long"));
        }
        if password.trim() != password {
            tracing::warn!(
                "the spaces at the start or end of --sternpost-root-password-file are part of the password: remove them unless that is intended"
            );
        }
        Ok(Some(Self(password)))
    }

    /// Returns once authentication is enabled. Other members may be enabling it concurrently.
    pub async fn enable_authentication(&self, services: &Arc<Services>) {
        while !services.member.node.reads().view().auth().is_enabled() {
            if let Err(status) = self.next_step(services.clone()).await {
                tracing::info!(
                    error = status.message(),
                    "authentication is not enabled yet; retrying"
                );
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
        }
    }

    /// Warns if `root` has another password, or with `--sternpost-reset-root-password` changes it.
    pub async fn reconcile(self, services: Arc<Services>) {
        while let Err(status) = self.try_reconcile(services.clone()).await {
            tracing::info!(
                error = status.message(),
                "the root password is not checked yet; retrying"
            );
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }

    /// The flag acts once for each password. Otherwise a restart would undo a later change.
    async fn try_reconcile(&self, services: Arc<Services>) -> Result<(), Status> {
        let config = &services.member.config;
        let (dir, resets) = (
            layout::member(&config.data_dir),
            config.sternpost_reset_root_password,
        );
        let Some(hash) = root_hash(&services) else {
            return Ok(());
        };
        let is_same = self.matches(&services, Some(hash)).await?;
        let applied = Marker::PasswordReset.read(&dir)?;
        if !resets {
            Marker::PasswordReset.remove(&dir)?;
        } else if !self
            .matches(
                &services,
                applied.clone().filter(|it| !it.is_empty()).map(Bytes::from),
            )
            .await?
        {
            // A member that joins takes the cluster as it is.
            let acts = !is_same && applied.is_none_or(|it| !it.is_empty());
            if acts {
                self.reset(services.clone()).await?;
            }
            let hash = services
                .passwords
                .hash(self.0.clone())
                .await
                .map_err(ApiError::from)?;
            Marker::PasswordReset.write(&dir, &String::from_utf8_lossy(&hash))?;
            if acts {
                return Ok(());
            }
        }
        if !is_same {
            tracing::warn!(
                "the root password differs from --sternpost-root-password-file: put the earlier password back into the file, \
                 or start with --sternpost-reset-root-password (in the chart: auth.rbac.resetRootPassword), which acts \
                 again only after a start without it"
            );
        }
        Ok(())
    }

    async fn matches(&self, services: &Services, hash: Option<Bytes>) -> Result<bool, ApiError> {
        Ok(hash.is_some() && services.passwords.verify(self.0.clone(), hash).await?)
    }

    async fn reset(&self, services: Arc<Services>) -> Result<(), Status> {
        let request = pb::AuthUserChangePasswordRequest {
            name: ROOT.to_owned(),
            password: self.0.clone(),
            ..Default::default()
        };
        let actor = as_root(&services);
        auth::user_change_password(services, actor, request).await?;
        tracing::warn!("reset the root password to the one in --sternpost-root-password-file");
        Ok(())
    }

    async fn next_step(&self, services: Arc<Services>) -> Result<(), Status> {
        let view = services.member.node.reads().view();
        let has_role = view
            .auth()
            .user(ROOT)
            .map(|user| user.roles.iter().any(|role| role == ROOT));
        let (name, actor) = (ROOT.to_owned(), Actor::System);
        match has_role {
            None => {
                let request = pb::AuthUserAddRequest {
                    name,
                    password: self.0.clone(),
                    ..Default::default()
                };
                auth::user_add(services, actor, request).await.map(drop)
            }
            Some(false) => {
                let request = pb::AuthUserGrantRoleRequest {
                    user: name.clone(),
                    role: name,
                };
                auth::user_grant(services, actor, request).await.map(drop)
            }
            Some(true) => auth::enable(services, actor, pb::AuthEnableRequest {})
                .await
                .map(drop),
        }
    }
}

/// Fails if a variable of Bitnami's image asks for a root password, and authentication is off.
pub fn check_no_password_is_ignored(services: &Services) -> io::Result<()> {
    let is_set = |name: &&str| env::var_os(name).is_some_and(|it| !it.is_empty());
    let asked = ["ETCD_ROOT_PASSWORD", "ETCD_ROOT_PASSWORD_FILE"]
        .into_iter()
        .find(is_set);
    match asked.filter(|_| !services.member.node.reads().view().auth().is_enabled()) {
        None => Ok(()),
        Some(name) => Err(io::Error::other(format!(
            "{name} is set, but authentication is off: enable it with --sternpost-root-password-file (in the chart: auth.rbac.create), or remove the variable"
        ))),
    }
}

/// `None` if `root` has no password.
fn root_hash(services: &Services) -> Option<Bytes> {
    let view = services.member.node.reads().view();
    let root = view.auth().user(ROOT).filter(|it| !it.no_password)?;
    Some(root.password_hash.clone())
}

/// An actor that is `root` by name, like a client with root's certificate. While authentication is
/// enabled, the state machine refuses changes to users from [`Actor::System`], which has no name.
fn as_root(services: &Services) -> Actor {
    let name = RawCredential::Certificate(ROOT.into());
    let credentials = Credentials::new(name, services.member.tokens.clone());
    Actor::Client(Client {
        credentials: Some(Arc::new(credentials)),
        connection: Connection::default(),
        by_gateway: false,
        audit: None,
        meter: None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn password_file_is_trimmed_and_validated() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let config = Config {
            sternpost_root_password_file: file.path().into(),
            ..Config::default()
        };
        let read = |text: &str| {
            std::fs::write(file.path(), text).unwrap();
            RootPassword::read(&config).map(|password| password.unwrap().0)
        };
        assert_eq!(read("\u{feff}a b \r\n").unwrap(), "a b ");
        let refused = read("secret\nuser: root\n").unwrap_err().to_string();
        assert!(refused.contains("more than one line"), "{refused}");
        assert!(
            read("\n")
                .unwrap_err()
                .to_string()
                .contains("1 to 72 bytes")
        );
        assert!(
            !read(&"secret".repeat(20))
                .unwrap_err()
                .to_string()
                .contains("secret")
        );
    }
}
