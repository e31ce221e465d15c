//! The Cluster service: lists, adds, removes, updates and promotes members.

use super::generated::cluster_server::Cluster;
use crate::{actor::Actor, cluster::Change, error::ApiError, rpc, services::Services};
use std::{
    sync::Arc,
    time::{SystemTime, UNIX_EPOCH},
};
use sternpost_config::Url;
use sternpost_datadir::bootstrap::added_member_id;
use sternpost_proto::etcdserverpb as pb;
use tonic::Status;

#[tonic::async_trait]
impl Cluster for Services {
    async fn member_add(
        self: Arc<Self>,
        request: rpc::Request<pb::MemberAddRequest>,
    ) -> rpc::Response<pb::MemberAddResponse> {
        rpc::unary(self, request, add_member).await
    }

    async fn member_remove(
        self: Arc<Self>,
        request: rpc::Request<pb::MemberRemoveRequest>,
    ) -> rpc::Response<pb::MemberRemoveResponse> {
        rpc::unary(self, request, remove).await
    }

    async fn member_update(
        self: Arc<Self>,
        request: rpc::Request<pb::MemberUpdateRequest>,
    ) -> rpc::Response<pb::MemberUpdateResponse> {
        rpc::unary(self, request, update).await
    }

    async fn member_list(
        self: Arc<Self>,
        request: rpc::Request<pb::MemberListRequest>,
    ) -> rpc::Response<pb::MemberListResponse> {
        rpc::unary(self, request, list).await
    }

    async fn member_promote(
        self: Arc<Self>,
        request: rpc::Request<pb::MemberPromoteRequest>,
    ) -> rpc::Response<pb::MemberPromoteResponse> {
        rpc::unary(self, request, promote).await
    }
}

/// Lists all members, sorted by ID. The header has no revision, as in etcd.
async fn list(
    services: Arc<Services>,
    actor: Actor,
    request: pb::MemberListRequest,
) -> Result<pb::MemberListResponse, Status> {
    if request.linearizable {
        services.member.shedding.check()?;
        services.reader.read_index().await?;
    }
    services
        .member
        .check_permission(&actor, |rights| rights.login())?;
    Ok(pb::MemberListResponse {
        header: Some(services.member.header(0)),
        members: members(&services),
    })
}

/// Adds a member. It has no name until it starts and publishes one.
async fn add_member(
    services: Arc<Services>,
    actor: Actor,
    request: pb::MemberAddRequest,
) -> Result<pb::MemberAddResponse, Status> {
    let peer_urls = peer_urls(&request.peer_ur_ls)?;
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    let id = added_member_id(&peer_urls, now.unwrap_or_default().as_secs());
    let added = Change::Add {
        id,
        peer_urls: peer_urls.clone(),
        is_learner: request.is_learner,
    };
    services.membership.change(&actor, &added).await?;
    Ok(pb::MemberAddResponse {
        header: Some(services.member.header(0)),
        member: Some(pb::Member {
            id,
            peer_ur_ls: peer_urls,
            is_learner: request.is_learner,
            ..Default::default()
        }),
        members: members(&services),
    })
}

/// A member that was added as a voter is listed as unstarted until it has its vote and serves clients.
fn members(services: &Services) -> Vec<pb::Member> {
    let view = services.member.node.reads().view();
    let members = view.members().iter().map(|(id, record)| {
        let started = Some(record).filter(|it| !it.is_joining);
        pb::Member {
            id: id.0,
            name: started.map(|it| it.name.clone()).unwrap_or_default(),
            peer_ur_ls: record.peer_urls.clone(),
            client_ur_ls: started.map(|it| it.client_urls.clone()).unwrap_or_default(),
            is_learner: record.is_learner,
        }
    });
    members.collect()
}

async fn remove(
    services: Arc<Services>,
    actor: Actor,
    request: pb::MemberRemoveRequest,
) -> Result<pb::MemberRemoveResponse, Status> {
    let removal = Change::Remove { id: request.id };
    services.membership.change(&actor, &removal).await?;
    Ok(pb::MemberRemoveResponse {
        header: Some(services.member.header(0)),
        members: members(&services),
    })
}

async fn update(
    services: Arc<Services>,
    actor: Actor,
    request: pb::MemberUpdateRequest,
) -> Result<pb::MemberUpdateResponse, Status> {
    let update = Change::Update {
        id: request.id,
        peer_urls: request.peer_ur_ls,
    };
    services.membership.change(&actor, &update).await?;
    Ok(pb::MemberUpdateResponse {
        header: Some(services.member.header(0)),
        members: members(&services),
    })
}

async fn promote(
    services: Arc<Services>,
    actor: Actor,
    request: pb::MemberPromoteRequest,
) -> Result<pb::MemberPromoteResponse, Status> {
    let promotion = Change::Promote { id: request.id };
    services.membership.change(&actor, &promotion).await?;
    Ok(pb::MemberPromoteResponse {
        header: Some(services.member.header(0)),
        members: members(&services),
    })
}

/// Validates and sorts the peer URLs of a new member.
fn peer_urls(given: &[String]) -> Result<Vec<String>, ApiError> {
    let parsed = given.iter().map(|url| Url::parse(url.trim()));
    let mut urls = parsed
        .map(|url| url.map(|url| url.to_string()))
        .collect::<Result<Vec<_>, _>>()
        .map_err(|_| ApiError::MemberBadURLs)?;
    if urls.is_empty() {
        return Err(ApiError::MemberBadURLs);
    }
    urls.sort_unstable();
    Ok(urls)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_of_a_new_member_are_checked_and_sorted() {
        let given =
            |urls: &[&str]| peer_urls(&urls.iter().map(ToString::to_string).collect::<Vec<_>>());
        assert_eq!(
            given(&[" http://b:2 ", "http://:2380"]).unwrap(),
            ["http://:2380", "http://b:2"]
        );
        for bad in [
            &[][..],
            &["http://10.0.0.1"],
            &["ftp://a:1"],
            &["http://a:1/x"],
            &[""],
        ] {
            assert_eq!(given(bad), Err(ApiError::MemberBadURLs), "{bad:?}");
        }
    }
}
