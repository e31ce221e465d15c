//! Turns on peer TLS during a rolling restart (`--sternpost-peer-tls-rollout`).
//!
//! Members that have not restarted yet have no certificates. A restarted member therefore:
//!
//! 1. accepts plaintext as well as TLS, and keeps advertising `http://`, if such a member answers;
//! 2. advertises `https://` once every member has answered it over TLS;
//! 3. closes its plaintext connections once the member list has the new URL.
//!
//! Plaintext also needs a member list on disk that shows this member without TLS. So neither a
//! message nor a reverted volume alone can make a member accept plaintext again.

use crate::survey::{Survey, with_tls};
use sternpost_proto::internal::PeerStatus;
use sternpost_raft::roster::{ListedMember, parked_url};
use tokio_util::sync::CancellationToken;

/// The time in which a member accepts plaintext beside TLS.
#[derive(Clone, Default)]
pub struct Plaintext {
    pub(crate) begun: CancellationToken,
    pub(crate) ended: CancellationToken,
}

impl Plaintext {
    /// A token that is cancelled at the end of that time; `None` before and after it.
    pub fn until(self) -> Option<CancellationToken> {
        (self.begun.is_cancelled() && !self.ended.is_cancelled()).then_some(self.ended)
    }
}

/// Returns whether a rollout may follow. If so, keeps advertising plaintext until the first survey.
pub fn begin(own: &mut PeerStatus, members: &[ListedMember]) -> bool {
    let is_plaintext = |url: &String| !is_tls(url) && *url != parked_url(own.member_id);
    let listed = members.iter().find(|it| it.id == own.member_id);
    let begins = own.peer_urls.iter().all(|url| is_tls(url))
        && listed.is_some_and(|it| it.peer_urls.iter().all(is_plaintext));
    if begins {
        advertise(own, false);
    }
    begins
}

/// Whether a listed member answers, but not over TLS.
pub fn is_needed(members: &[ListedMember], survey: &Survey) -> bool {
    let mut answers = members.iter().filter_map(|it| survey.answers.get(&it.id));
    let mut urls = members.iter().flat_map(|it| &it.peer_urls);
    answers.any(|it| it.has_plaintext && !it.has_tls)
        || urls.any(|url| !is_tls(url) && survey.refusing.contains(url))
}

/// Changes the scheme of the advertised URLs.
pub fn advertise(own: &mut PeerStatus, has_tls: bool) {
    for url in &mut own.peer_urls {
        *url = with_tls(url);
        if !has_tls {
            *url = url.replacen("https://", "http://", 1);
        }
    }
}

/// Updates the advertised URLs. Succeeds once plaintext may end; the error says what is missing.
pub fn advance(
    own: &mut PeerStatus,
    members: &[ListedMember],
    survey: &Survey,
) -> Result<(), String> {
    let listed = members.iter().find(|it| it.id == own.member_id);
    let is_done = listed.is_some_and(|it| it.peer_urls.iter().all(|url| is_tls(url)));
    let lacking = members
        .iter()
        .filter(|member| !survey.answers.get(&member.id).is_some_and(|it| it.has_tls));
    let lacking: Vec<&String> = lacking.map(|it| &it.name).collect();
    if !is_done && !lacking.is_empty() {
        return Err(format!(
            "{lacking:?} answer over TLS: restart them with valid peer certificates"
        ));
    }
    advertise(own, true);
    if is_done {
        Ok(())
    } else {
        Err("the leader has listed its https:// URL".to_owned())
    }
}

fn is_tls(url: &str) -> bool {
    url.starts_with("https://")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plaintext_needs_a_listed_member_without_tls() {
        let members = [ListedMember {
            id: 1,
            peer_urls: vec!["http://a:1".to_owned()],
            ..ListedMember::default()
        }];
        let mut survey = Survey::default();
        survey.answers.entry(2).or_default().has_plaintext = true;
        survey.answers.entry(1).or_default();
        assert!(!is_needed(&members, &survey));
        survey.answers.entry(1).or_default().has_plaintext = true;
        assert!(is_needed(&members, &survey));
        survey.answers.entry(1).or_default().has_tls = true;
        assert!(!is_needed(&members, &survey));
        survey.refusing.insert("http://a:1".to_owned());
        assert!(is_needed(&members, &survey));
    }

    #[test]
    fn plaintext_lasts_from_an_http_listing_until_all_members_have_tls() {
        let listed = |url: &str| {
            [0, 1].map(|id| ListedMember {
                id,
                peer_urls: vec![url.to_owned()],
                ..ListedMember::default()
            })
        };
        let (plain, secure) = (listed("http://a:1"), listed("https://a:1"));
        let mut own = PeerStatus {
            peer_urls: vec!["https://a:1".to_owned()],
            ..PeerStatus::default()
        };
        for members in [&secure[..], &listed(&parked_url(0))[..], &plain[1..]] {
            assert!(!begin(&mut own, members));
        }
        assert!(begin(&mut own, &plain));
        let mut survey = Survey::default();
        for (id, advertised) in [(0, "http://a:1"), (1, "https://a:1")] {
            survey.answers.entry(id).or_default().has_tls = true;
            assert!(advance(&mut own, &plain, &survey).is_err());
            assert_eq!(own.peer_urls, [advertised]);
        }
        assert_eq!(advance(&mut own, &secure, &Survey::default()), Ok(()));
    }
}
