//! Translates the request in an etcd log entry into our command.

use crate::names;
use anyhow::bail;
use aws_lc_rs::digest;
use base64::{
    Engine as _, alphabet,
    engine::{GeneralPurpose, general_purpose::PAD},
};
use bytes::Bytes;
use sternpost_config::{Config, LEASE_TTL_MAX_SECS};
use sternpost_proto::{
    decode_txn,
    etcdlog::{Attributes, InternalRaftRequest, V2Request, internal_raft_request::Request},
    etcdserverpb::{AlarmRequest, alarm_request::AlarmAction},
    internal::{
        AlarmChange, AuthChange, ClusterVersion, Command, CommandHeader, LeaseCheckpoints,
        LeaseGrant, LeaseRemaining, LeaseRevoke, MemberAttributes, RelayedRequest, UserAdd,
        UserChangePassword, auth_change::Change, command::Verb, relayed_request,
    },
};

/// The error message for a member whose data contains v2 API keys.
pub const V2_KEYS: &str = "there are keys of the v2 API, which Sternpost does not support: move them to the v3 API with etcd 3.4 \
                           (ETCDCTL_API=3 etcdctl migrate), or delete them";

/// The fields of a request whose strings come from a client or a flag.
#[rustfmt::skip]
const STRINGS: [&[u32]; 23] = [
    &[2, 3], &[2, 4], &[100, 2], &[1012, 1],
    &[1100, 1], &[1100, 2], &[1100, 4], &[1101, 1], &[1102, 1], &[1103, 1], &[1103, 2], &[1103, 3],
    &[1104, 1], &[1104, 2], &[1105, 1], &[1105, 2],
    &[1200, 1], &[1201, 1], &[1202, 1], &[1203, 1], &[1204, 1], &[1301, 2, 1], &[1301, 2, 2],
];

/// Decodes as Go does, apart from line breaks.
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &alphabet::STANDARD,
    PAD.with_decode_allow_trailing_bits(true),
);

/// The settings that affect how a request is translated: the minimum lease TTL and the bcrypt cost.
pub struct Translator {
    ttl_min_secs: i64,
    bcrypt_cost: u32,
}

impl Translator {
    /// Takes the settings from the server's flags. As with etcd, these flags must be the same on
    /// all members.
    pub fn of(config: &Config) -> Self {
        Self {
            ttl_min_secs: config.lease_ttl_min_secs(),
            bcrypt_cost: config.bcrypt_cost(),
        }
    }

    /// The command for the request in the entry `index`, or `None` if the request has no effect.
    pub fn command(&self, index: u64, data: &Bytes) -> anyhow::Result<Option<Command>> {
        let Some(request) = decode_request(data) else {
            bail!(
                "entry {index} contains an unknown request: was it written by a version of etcd after 3.7?"
            );
        };
        let id = id(&request);
        let header = request.header.unwrap_or_default();
        let verb = request
            .request
            .map_or(Ok(None), |decoded| self.verb(data, decoded))?;
        Ok(verb.map(|verb| Command {
            header: Some(CommandHeader {
                id,
                user: header.username,
                auth_revision: header.auth_revision,
                feature_level: 1,
                ..CommandHeader::default()
            }),
            verb: Some(verb),
        }))
    }

    fn verb(&self, entry: &[u8], request: Request) -> anyhow::Result<Option<Verb>> {
        Ok(match request {
            Request::V2(request) => v2(&request)?,
            Request::Put(request) => Some(Verb::Put(request)),
            Request::DeleteRange(request) => Some(Verb::DeleteRange(request)),
            Request::Txn(request) => Some(Verb::Txn(request)),
            Request::Compaction(request) => Some(Verb::Compaction(request)),
            Request::LeaseGrant(request) if request.ttl > LEASE_TTL_MAX_SECS || request.id == 0 => {
                None
            }
            Request::LeaseGrant(request) => Some(Verb::LeaseGrant(LeaseGrant {
                id: request.id,
                ttl_secs: request.ttl.max(self.ttl_min_secs),
            })),
            Request::LeaseRevoke(request) => Some(Verb::LeaseRevoke(LeaseRevoke {
                id: request.id,
                expired_in_term: 0,
            })),
            Request::LeaseCheckpoint(request) => {
                let leases = request.checkpoints.iter().map(|lease| LeaseRemaining {
                    id: lease.id,
                    remaining_secs: lease.remaining_ttl,
                });
                let leases = leases.collect();
                Some(Verb::LeaseCheckpoints(LeaseCheckpoints { leases }))
            }
            Request::Alarm(request) => alarm(&request),
            Request::ClusterVersionSet(request) => Some(Verb::ClusterVersion(ClusterVersion {
                version: request.ver,
            })),
            Request::ClusterMemberAttrSet(request) => {
                let published = request.member_attributes.unwrap_or_default();
                Some(attributes(request.member_id, published))
            }
            other => self.change(entry, other).map(|change| {
                let change = Some(change);
                Verb::Auth(AuthChange { change })
            }),
        })
    }

    /// The change that a request makes to users and roles, or `None` if it makes none. The only
    /// other requests that reach this function are reads and logins. Logins can be dropped, because
    /// auth tokens don't survive a restart.
    fn change(&self, entry: &[u8], request: Request) -> Option<Change> {
        Some(match request {
            Request::AuthEnable(_) => Change::Enabled(true),
            Request::AuthDisable(_) => Change::Enabled(false),
            Request::AuthUserAdd(request) => {
                let no_password = request.options.is_some_and(|options| options.no_password);
                let hash = self.hash(entry, &request.password, &request.hashed_password);
                Change::UserAdd(UserAdd {
                    name: request.name,
                    options: request.options,
                    password_hash: if no_password {
                        Bytes::new()
                    } else {
                        hash.unwrap_or_default()
                    },
                })
            }
            Request::AuthUserChangePassword(request) => {
                let hash = self.hash(entry, &request.password, &request.hashed_password);
                Change::UserChangePassword(UserChangePassword {
                    name: request.name,
                    password_hash: hash,
                })
            }
            Request::AuthUserDelete(request) => Change::UserDelete(request),
            Request::AuthUserGrantRole(request) => Change::UserGrantRole(request),
            Request::AuthUserRevokeRole(request) => Change::UserRevokeRole(request),
            Request::AuthRoleAdd(request) => Change::RoleAdd(request),
            Request::AuthRoleDelete(request) => Change::RoleDelete(request),
            Request::AuthRoleGrantPermission(request) => Change::RoleGrantPermission(request),
            Request::AuthRoleRevokePermission(request) => Change::RoleRevokePermission(request),
            _ => return None,
        })
    }

    /// The hash of a password. Old versions of etcd wrote the password itself to the log, and each
    /// member hashed it with a different salt. Sternpost derives the salt from the entry, so all
    /// members compute the same hash.
    fn hash(&self, entry: &[u8], password: &str, hashed: &str) -> Option<Bytes> {
        if password.is_empty() || !hashed.is_empty() {
            BASE64
                .decode(hashed.replace(['\r', '\n'], ""))
                .ok()
                .map(Into::into)
        } else {
            Some(hash_of_entry(password, self.bcrypt_cost, entry))
        }
    }
}

/// The request in an entry, or `None` if this version doesn't support it.
pub fn decode_request(data: &Bytes) -> Option<InternalRaftRequest> {
    txn_request(data).or_else(
        || match names::decode::<InternalRaftRequest>(data, &STRINGS) {
            Ok(request) if request.request.is_some() => Some(request),
            _ => Some(InternalRaftRequest {
                request: Some(Request::V2(bare_v2(data)?)),
                ..InternalRaftRequest::default()
            }),
        },
    )
}

/// The request if it is a transaction, which may be too deep or too large for prost's decoder.
fn txn_request(data: &Bytes) -> Option<InternalRaftRequest> {
    let relayed: RelayedRequest = names::decode(data, &[&[100, 2]]).ok()?;
    let relayed_request::Request::Txn(txn) = relayed.request? else {
        return None;
    };
    Some(InternalRaftRequest {
        id: relayed.id,
        header: Some(relayed.header?),
        request: Some(Request::Txn(decode_txn(txn).ok()?)),
    })
}

/// The ID of a request, which is stored in one of two fields.
pub fn id(request: &InternalRaftRequest) -> u64 {
    match request.id {
        0 => request.header.as_ref().map_or(0, |header| header.id),
        id => id,
    }
}

fn alarm(request: &AlarmRequest) -> Option<Verb> {
    let clear = match request.action() {
        AlarmAction::Get => return None,
        AlarmAction::Activate => false,
        AlarmAction::Deactivate => true,
    };
    Some(Verb::Alarm(AlarmChange {
        clear,
        member_id: request.member_id,
        alarm: request.alarm,
    }))
}

fn attributes(member_id: u64, published: Attributes) -> Verb {
    Verb::MemberAttributes(MemberAttributes {
        member_id,
        name: published.name,
        client_urls: published.client_urls,
        ..MemberAttributes::default()
    })
}

/// If this entry publishes a member's name and client URLs, returns them with the member's ID.
pub fn published_attributes(data: &Bytes) -> Option<(u64, Attributes)> {
    match decode_request(data)?.request? {
        Request::V2(request) => v2_attributes(&request),
        Request::ClusterMemberAttrSet(request) => {
            Some((request.member_id, request.member_attributes?))
        }
        _ => None,
    }
}

/// A request of the v2 API that is stored without an enclosing request.
fn bare_v2(data: &Bytes) -> Option<V2Request> {
    let request: V2Request = names::decode(data, &[&[3], &[4]]).ok()?;
    let methods = ["POST", "PUT", "DELETE", "QGET", "SYNC"];
    methods.contains(&&*request.method).then_some(request)
}

fn v2_attributes(request: &V2Request) -> Option<(u64, Attributes)> {
    let path = request.path.strip_prefix("/0/members/")?;
    let id = path.strip_suffix("/attributes")?;
    let id = u64::from_str_radix(id, 16).ok()?;
    let value: serde_json::Value = serde_json::from_str(&request.val).ok()?;
    let urls = value["clientURLs"].as_array().into_iter().flatten();
    let published = Attributes {
        name: value["name"].as_str().unwrap_or_default().to_owned(),
        client_urls: urls
            .filter_map(|url| Some(url.as_str()?.to_owned()))
            .collect(),
    };
    Some((id, published))
}

/// Whether a request writes a key of the v2 API, as opposed to a member or the cluster version.
pub fn writes_v2_key(request: &V2Request) -> bool {
    ["PUT", "POST"].contains(&&*request.method) && request.path.starts_with("/1/")
}

fn v2(request: &V2Request) -> anyhow::Result<Option<Verb>> {
    if request.method != "PUT" && request.method != "POST" {
        return Ok(None);
    }
    if writes_v2_key(request) {
        bail!(V2_KEYS);
    }
    if request.path == "/0/version" {
        let version = request.val.clone();
        return Ok(Some(Verb::ClusterVersion(ClusterVersion { version })));
    }
    Ok(v2_attributes(request).map(|(id, published)| attributes(id, published)))
}

/// Hashes a plain-text password from a log entry of etcd 3.4. The salt is derived from the entry,
/// so that all members compute the same hash.
fn hash_of_entry(password: &str, cost: u32, entry: &[u8]) -> Bytes {
    let digest = digest::digest(&digest::SHA256, entry);
    let salt = *digest.as_ref().first_chunk().expect("SHA-256 has 32 bytes");
    let hash = bcrypt::hash_with_salt(names::to_etcd(password), cost, salt)
        .expect("the cost is one of bcrypt's");
    // etcd writes the prefix `$2a$`.
    hash.format_for_version(bcrypt::Version::TwoA).into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use prost::Message as _;
    use sternpost_proto::etcdserverpb::{AuthUserAddRequest, LeaseGrantRequest};

    fn command(request: Request) -> anyhow::Result<Option<Verb>> {
        let request = InternalRaftRequest {
            request: Some(request),
            ..InternalRaftRequest::default()
        };
        let translator = Translator::of(&Config::default());
        let command = translator.command(7, &request.encode_to_vec().into());
        command.map(|command| command?.verb)
    }

    fn v2_request(path: &str, val: &str) -> V2Request {
        V2Request {
            method: "PUT".to_owned(),
            path: path.to_owned(),
            val: val.to_owned(),
        }
    }

    #[test]
    fn v2_member_attributes_are_translated() {
        let published = v2_request(
            "/0/members/a/attributes",
            r#"{"name":"m","clientURLs":["http://c"]}"#,
        );
        let expected = Verb::MemberAttributes(MemberAttributes {
            member_id: 10,
            name: "m".to_owned(),
            client_urls: vec!["http://c".to_owned()],
            ..MemberAttributes::default()
        });
        assert_eq!(
            command(Request::V2(published.clone())).unwrap(),
            Some(expected.clone())
        );
        // etcd 3.4 stores the v2 request without an enclosing request.
        let translator = Translator::of(&Config::default());
        let bare: Bytes = published.encode_to_vec().into();
        let found = translator.command(7, &bare).unwrap().unwrap();
        assert_eq!(found.verb, Some(expected));
        assert_eq!(published_attributes(&bare).unwrap().0, 10);
        assert_eq!(
            command(Request::V2(v2_request("/1/key", "v")))
                .unwrap_err()
                .to_string(),
            V2_KEYS
        );
    }

    #[test]
    fn a_given_hash_wins_over_a_password_and_is_decoded_as_in_go() {
        let translator = Translator::of(&Config::default());
        for (hashed, expected) in [("Y\nR==", Some("a".into())), ("no base64!", None)] {
            assert_eq!(translator.hash(b"", "secret", hashed), expected);
        }
    }

    #[test]
    fn unknown_request_is_refused() {
        let translator = Translator::of(&Config::default());
        // A message that contains only the unknown field 9999.
        let unknown = Bytes::from_static(b"\xfa\xf0\x04\x00");
        assert!(
            translator
                .command(7, &unknown)
                .unwrap_err()
                .to_string()
                .contains("entry 7")
        );
    }

    #[test]
    fn translation_is_deterministic() {
        let ttl = |ttl| Request::LeaseGrant(LeaseGrantRequest { ttl, id: 5 });
        let granted = |ttl_secs| Some(Verb::LeaseGrant(LeaseGrant { id: 5, ttl_secs }));
        assert_eq!(command(ttl(1)).unwrap(), granted(2));
        assert_eq!(command(ttl(60)).unwrap(), granted(60));
        let user = || {
            Request::AuthUserAdd(AuthUserAddRequest {
                name: "ann".to_owned(),
                password: "secret".to_owned(),
                ..AuthUserAddRequest::default()
            })
        };
        let made = command(user()).unwrap();
        assert_eq!(command(user()).unwrap(), made);
        let Some(Verb::Auth(AuthChange {
            change: Some(Change::UserAdd(add)),
        })) = made
        else {
            panic!("no user")
        };
        assert!(
            bcrypt::verify("secret", std::str::from_utf8(&add.password_hash).unwrap()).unwrap()
        );
    }
}
