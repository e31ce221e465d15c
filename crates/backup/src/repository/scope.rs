//! The meaning of `URL/CLUSTER` and `URL/CLUSTER/BACKUP`, which is the same for all commands.

use super::{Listing, Repository, is_cluster};
use crate::{Location, Name, Timeline};
use anyhow::anyhow;

/// The part of a location that a command is restricted to.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Scope {
    /// A cluster ID in hexadecimal.
    pub cluster: Option<String>,
    /// The ID of a timeline.
    pub timeline: Option<u64>,
    /// A full backup.
    pub backup: Option<Name>,
}

impl Scope {
    /// Splits a URL into the location and the scope within it.
    pub async fn split(url: &Location) -> anyhow::Result<(Location, Self)> {
        let named = url
            .split_last()
            .and_then(|(above, last)| Some((above, last.parse::<Name>().ok()?)));
        let (folder, backup) =
            named.map_or((url.clone(), None), |(above, name)| (above, Some(name)));
        if let Some((location, cluster)) = folder.split_last().filter(|(_, last)| is_cluster(last))
            && (backup.is_some() || is_cluster_folder(&folder, &location, &cluster).await?)
        {
            return Ok((
                location,
                Self {
                    cluster: Some(cluster),
                    timeline: None,
                    backup,
                },
            ));
        }
        Ok((url.clone(), Self::default()))
    }

    /// Whether a timeline is in the scope.
    #[must_use]
    pub fn contains(&self, timeline: &Timeline) -> bool {
        let has = |name| timeline.all_names().any(|it| it == name);
        self.cluster
            .as_ref()
            .is_none_or(|id| *id == timeline.cluster)
            && self.timeline.is_none_or(|id| id == timeline.id)
            && self.backup.is_none_or(has)
    }

    /// The error for a scope without backups.
    #[must_use]
    pub fn not_found(&self) -> anyhow::Error {
        match (self.backup, self.timeline) {
            (Some(name), _) => {
                anyhow!("there is no backup {name} with its .json file: `backup list` shows them")
            }
            (_, Some(id)) => anyhow!("there is no timeline {id}: `backup list` shows them"),
            _ => anyhow!("there is no backup"),
        }
    }
}

/// The name of a location may look like a cluster ID too, so the content decides.
async fn is_cluster_folder(
    folder: &Location,
    above: &Location,
    cluster: &str,
) -> anyhow::Result<bool> {
    // The caller reports the error when it opens the location, or creates the directory.
    let Ok(inner) = Repository::open(folder) else {
        return Ok(false);
    };
    Ok(inner.list(None).await? == Listing::default()
        && Repository::open(above)?.list(Some(cluster)).await? != Listing::default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_url_may_name_a_cluster_or_a_backup() {
        let dir = tempfile::tempdir().unwrap();
        let (id, name) = ("00000000000000aa", Name::full(1, 1000));
        let top = format!("{}/0123456789abcdef", dir.path().display());
        let file = format!("{top}/{id}/{name}");
        std::fs::create_dir_all(format!("{top}/{id}")).unwrap();
        std::fs::write(&file, "x").unwrap();
        for (url, cluster, backup) in [
            (&top, None, None),
            (&format!("{top}/{id}/"), Some(id), None),
            (&file, Some(id), Some(name)),
        ] {
            let (location, scope) = Scope::split(&Location::parse(url).unwrap()).await.unwrap();
            assert_eq!(location, Location::parse(&top).unwrap());
            assert_eq!((scope.cluster.as_deref(), scope.backup), (cluster, backup));
        }
    }
}
