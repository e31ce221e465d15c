//! Turns on peer TLS during a rolling restart (`--sternpost-peer-tls-rollout`).
//!
//! Members that have not restarted yet have no certificates. A restarted member therefore:
//!
//! 1. accepts plaintext as well as TLS, and keeps advertising `http://`;
//! 2. advertises `https://` once every member has answered it over TLS;
//! 3. closes its plaintext connections once the member list has the new URL.
//!
//! Only the member list on disk can begin a rollout, and only if the member was listed with
//! plaintext before. No message can make a member accept plaintext again.

use crate::survey::{Survey, with_tls};
use sternpost_proto::internal::PeerStatus;
use sternpost_raft::roster::{ListedMember, parked_url};

/// Returns whether a rollout begins. If so, changes the advertised URLs to plaintext.
pub fn begin(own: &mut PeerStatus, members: &[ListedMember]) -> bool {
    let is_plaintext = |url: &String| !is_tls(url) && *url != parked_url(own.member_id);
    let listed = members.iter().find(|it| it.id == own.member_id);
    let begins = own.peer_urls.iter().all(|url| is_tls(url))
        && listed.is_some_and(|it| it.peer_urls.iter().all(is_plaintext));
    if begins {
        for url in &mut own.peer_urls {
            *url = url.replacen("https://", "http://", 1);
        }
    }
    begins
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
    own.peer_urls = own.peer_urls.iter().map(|url| with_tls(url)).collect();
    match is_done {
        true => Ok(()),
        false => Err("the leader has listed its https:// URL".to_owned()),
    }
}

fn is_tls(url: &str) -> bool {
    url.starts_with("https://")
}

#[cfg(test)]
mod tests {
    use super::*;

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
