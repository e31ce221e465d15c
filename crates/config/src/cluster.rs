//! `--initial-cluster`: the initial members of a cluster.

use super::{
    authority::redact,
    urls::Url,
    values::{Format, ValueError},
};

/// An entry `name=url` of the list. A member with several URLs has several entries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InitialPeer {
    /// The member's name.
    pub name: String,
    /// One of its peer URLs.
    pub url: Url,
}

/// The format `name=url,name=url`.
pub struct Cluster;

impl Format for Cluster {
    type Value = Vec<InitialPeer>;
    const PLACEHOLDER: &'static str = "name=url,…";
    const CHECKED_LATE: bool = true;

    fn parse(text: &str) -> Result<Vec<InitialPeer>, ValueError> {
        let mut peers = Vec::new();
        for part in text
            .split(',')
            .map(str::trim)
            .filter(|part| !part.is_empty())
        {
            let (name, url) = part.split_once('=').unwrap_or((part, ""));
            if url.is_empty() {
                return Err(format!("empty URL given for {:?}", redact(name)).into());
            }
            peers.push(InitialPeer {
                name: name.to_owned(),
                url: Url::parse(url)?,
            });
        }
        Ok(peers)
    }
}

/// The peer URLs of a member. They are sorted, because the member ID is computed from the sorted
/// list.
pub fn urls_of(peers: &[InitialPeer], name: &str) -> Vec<Url> {
    let mut urls: Vec<Url> = peers
        .iter()
        .filter(|peer| peer.name == name)
        .map(|peer| peer.url.clone())
        .collect();
    urls.sort_by_key(Url::to_string);
    urls
}

/// The members' names, sorted and without duplicates.
pub fn names(peers: &[InitialPeer]) -> Vec<&str> {
    let mut names: Vec<&str> = peers.iter().map(|peer| peer.name.as_str()).collect();
    names.sort_unstable();
    names.dedup();
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn member_may_have_several_urls() {
        let peers =
            Cluster::parse("a=http://10.0.0.1:2380,b=http://10.0.0.2:1,a=http://10.0.0.1:1")
                .unwrap();
        assert_eq!(names(&peers), ["a", "b"]);
        let urls: Vec<String> = urls_of(&peers, "a").iter().map(Url::to_string).collect();
        assert_eq!(urls, ["http://10.0.0.1:1", "http://10.0.0.1:2380"]);
    }

    #[test]
    fn an_empty_url_is_refused() {
        assert_eq!(
            Cluster::parse("a="),
            Err("empty URL given for \"a\"".into())
        );
        assert_eq!(
            Cluster::parse("http://x:1"),
            Err("empty URL given for \"http://x:1\"".into())
        );
    }
}
