//! The identity of a data directory: an existing member, the first member of a new cluster, or a
//! member that joins.

use super::error::StartError;
use crate::config::CoordinatorConfig;
use muster_model::access::identity::Authority as Record;
use muster_node::membership::removal::was_removed;
use muster_node::store::{Store, StoreError};
use muster_proto::channel::{Bearer, ChannelError, Tls, dial};
use muster_proto::member::member_api_client::MemberApiClient;
use muster_proto::member::{CheckJoinRequest, JoinMemberRequest};
use muster_proto::tls::Fault;
use muster_security::authority::{Authority, Files};
use muster_security::{
    ClusterSecret, JoinClaims, OtherSecret, SecretError, Secrets, read_token, replaced_by_join_token,
    write_private,
};
use muster_storage::{MemberFile, StorageError};
use std::path::Path;
use std::time::Duration;
use tokio::time::Instant;

/// How long to wait for members that are still starting.
const JOIN_WITHIN: Duration = Duration::from_secs(15);
/// How long the start of a restored member waits for the store.
const TAKE_OVER_WITHIN: Duration = Duration::from_secs(5);
/// The file with the ID of the join request, in a data directory that is about to join.
const JOINING: &str = "joining";

/// The identity of a member.
pub(super) struct Identity {
    pub secrets: Secrets,
    pub member: u64,
    pub store: Store,
    /// The CA of the cluster. `None` if it has none.
    pub authority: Option<Authority>,
}

/// Reads the identity of this directory. Without one, creates the first member of a new cluster or
/// joins an existing cluster.
pub(super) async fn identify(
    config: &CoordinatorConfig,
    dir: &Path,
    advertised: &str,
) -> Result<Identity, StartError> {
    let known = Secrets::load(dir)?;
    let file = MemberFile::read(dir)?;
    if let (Some(file), true) = (&file, was_removed(dir)) {
        let (member, cluster) = (file.member, file.cluster.clone());
        return Err(StartError::Removed { dir: dir.to_owned(), member, cluster });
    }
    let remembered = || std::fs::read_to_string(dir.join("store-url")).ok().map(|url| url.trim().to_owned());
    let own_store = || format!("file://{}", dir.join("store").display());
    let given = config.store.address()?;
    if let (Some(secrets), Some(file)) = (&known, &file) {
        // The directory already belongs to a member. A join token of another cluster is a mistake,
        // so the start fails.
        if let Some(path) = config.join_token_file.as_deref().filter(|_| !config.join.is_empty())
            && let Ok(token) = read_token(path)
        {
            secrets.check_join_token(dir, &token)?;
        }
        // Never created here: its file system may not be mounted yet.
        let url = given.or_else(remembered).unwrap_or_else(own_store);
        let store = Store::open_for(&url, &secrets.cluster_id, dir)?;
        // Workers of a restored cluster refuse the store while it belongs to the old one. The leader
        // tries again if this fails, except that a store which the old cluster uses needs the operator.
        let taken = tokio::time::timeout(TAKE_OVER_WITHIN, store.take_over()).await;
        if let Ok(Err(error @ StoreError::InUse { .. })) = taken {
            return Err(error.into());
        }
        // The check of the object store runs in the background, because the cluster needs its
        // members more than they need the store.
        let probed = store.clone();
        muster_proto::tasks::spawn(async move {
            if let Err(error) = probed.check().await {
                tracing::error!(
                    %error, hint = error.hint(),
                    "object store unusable; submissions with a workdir and reads of stored logs fail until it \
                     works; check store.url"
                );
            }
        });
        let authority = Files::new(dir).read(secrets)?;
        return Ok(Identity { secrets: secrets.clone(), member: file.member, store, authority });
    }
    if config.bootstrap {
        let secrets = known.unwrap_or_else(Secrets::generate);
        let store = Store::open_for(&given.unwrap_or_else(own_store), &secrets.cluster_id, dir)?;
        store.create().await?;
        store.check().await?;
        // The ID is durable before the marker names it.
        secrets.store(dir)?;
        store.claim().await?;
        write_private(&dir.join("store-url"), store.url())?;
        // With certificates of the operator, their CA decides which machines belong to the cluster.
        let is_required = config.tls.as_ref().is_none_or(|tls| !tls.has_ca());
        let authority = Some(Files::new(dir).create(&secrets, is_required, true)?);
        MemberFile::claim(dir, &secrets.cluster_id, 1)?;
        return Ok(Identity { secrets, member: 1, store, authority });
    }
    let (false, Some(token_file)) = (config.join.is_empty(), &config.join_token_file) else {
        return Err(StartError::Fresh(dir.to_owned()));
    };
    let token = read_token(token_file)?;
    let replace = replaced(config.replace, &token)?;
    let reply = join(config, &token, advertised, replace, join_request(dir)?).await?;
    let bad = || StartError::Join("the cluster returned an invalid secret".to_owned());
    let secrets = Secrets {
        cluster: ClusterSecret::from_hex(&reply.cluster_secret).ok_or_else(bad)?,
        cluster_id: reply.cluster_id,
        other: OtherSecret::parse(&reply.other_secret),
    };
    if reply.store_marked {
        let noted = muster_store::expect_marker(dir);
        noted.map_err(|error| StartError::Storage(StorageError::Io { path: dir.to_owned(), error }))?;
    }
    let store = Store::open_for(&given.unwrap_or(reply.store_url), &secrets.cluster_id, dir)?;
    store.check().await?;
    secrets.store(dir)?;
    write_private(&dir.join("store-url"), store.url())?;
    let authority = received(&reply.authority, dir, &secrets)?;
    MemberFile::claim(dir, &secrets.cluster_id, reply.member)?;
    let _ = std::fs::remove_file(dir.join(JOINING));
    Ok(Identity { secrets, member: reply.member, store, authority })
}

/// Stores the CA that the cluster has sent. `None` if it has none.
fn received(bytes: &[u8], dir: &Path, secrets: &Secrets) -> Result<Option<Authority>, StartError> {
    if bytes.is_empty() {
        return Ok(None);
    }
    let files = Files::new(dir);
    let record: Record = postcard::from_bytes(bytes).map_err(|_| SecretError::BadAuthority(files.ca()))?;
    let opened = secrets.any(|secret| Authority::open(record.clone(), &secrets.cluster_id, secret));
    let authority = opened.map_err(|error| SecretError::Authority { path: files.ca(), error })?;
    files.store(&authority)?;
    Ok(Some(authority))
}

/// The ID of this directory's join request. It is stored until the directory has joined. If a start
/// is killed in between, the next one receives the same member ID, so no unused member remains in
/// the cluster.
fn join_request(dir: &Path) -> Result<String, StartError> {
    let path = dir.join(JOINING);
    if let Ok(known) = std::fs::read_to_string(&path)
        && !known.trim().is_empty()
    {
        return Ok(known.trim().to_owned());
    }
    let fresh = format!("{:032x}", rand::random::<u128>());
    std::fs::create_dir_all(dir)
        .map_err(|error| StartError::Storage(StorageError::Io { path: dir.to_owned(), error }))?;
    write_private(&path, &fresh)?;
    Ok(fresh)
}

/// The member that this one replaces: as configured, or as the join token was created. Without the latter,
/// a forgotten setting would make this member one more voter beside a dead one.
fn replaced(configured: Option<u64>, token: &str) -> Result<Option<u64>, StartError> {
    match (configured, replaced_by_join_token(token)) {
        (Some(configured), Some(of_token)) if configured != of_token => Err(StartError::JoinRefused {
            reason: format!(
                "coordinator.replace is {configured}, but the join token is for the replacement of member \
                 {of_token}"
            ),
            hint: Some(format!("create a token with `muster cluster add ADDRESS --replace {configured}`")),
        }),
        (configured, of_token) => Ok(configured.or(of_token)),
    }
}

async fn join(
    config: &CoordinatorConfig,
    token: &str,
    advertised: &str,
    replace: Option<u64>,
    request: String,
) -> Result<muster_proto::member::JoinMemberReply, StartError> {
    let deadline = Instant::now() + JOIN_WITHIN;
    let tls = Tls { joins: JoinClaims::of(token).authority, ..config.all_tls() };
    loop {
        let (mut last, mut fault) = (String::new(), None);
        for address in &config.join {
            let channel = match dial(address, Some(&tls)).await {
                Ok(channel) => channel,
                Err(error @ ChannelError::Unreachable { .. }) => {
                    last = error.to_string();
                    continue;
                }
                Err(error @ ChannelError::Tls { .. }) => {
                    fault = Some(error);
                    continue;
                }
                Err(error) => return Err(error.into()),
            };
            let mut member = MemberApiClient::with_interceptor(channel, Bearer::new(token));
            let asked = JoinMemberRequest {
                address: advertised.to_owned(),
                replace: replace.unwrap_or_default(),
                request: request.clone(),
                version: env!("CARGO_PKG_VERSION").to_owned(),
            };
            let joined = async {
                member.check_join(CheckJoinRequest {}).await?;
                member.join_member(asked).await
            };
            match joined.await {
                Ok(reply) => return Ok(reply.into_inner()),
                Err(status) if status.code() == tonic::Code::Unimplemented => {
                    return Err(StartError::JoinRefused {
                        reason: format!("the member at {address} runs an earlier version"),
                        hint: Some(
                            "upgrade all running members first, or join with their version".to_owned(),
                        ),
                    });
                }
                Err(status)
                    if matches!(status.code(), tonic::Code::FailedPrecondition | tonic::Code::NotFound) =>
                {
                    let hint = status.metadata().get("muster-hint").and_then(|hint| hint.to_str().ok());
                    return Err(StartError::JoinRefused {
                        reason: status.message().to_owned(),
                        hint: hint.map(str::to_owned),
                    });
                }
                Err(status) if status.code() == tonic::Code::Unauthenticated => {
                    return Err(StartError::Join(format!("{address}: {}", status.message())));
                }
                Err(status) => match Fault::behind(&status) {
                    Some(found) => {
                        fault = Some(ChannelError::Tls { address: address.clone(), fault: found });
                    }
                    None => last = format!("{address}: {}", status.message()),
                },
            }
        }
        // Certificates do not change while this member waits for others that are still starting.
        if let (Some(fault), true) = (fault, last.is_empty()) {
            return Err(fault.into());
        }
        if Instant::now() >= deadline {
            return Err(StartError::Join(last));
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn join_token_names_the_replaced_member_if_the_configuration_does_not() {
        let token = |replace| ClusterSecret::generate().join_token("c0ffee", 1, replace);
        for (configured, of_token, expected) in [
            (None, None, None),
            (None, Some(2), Some(2)),
            (Some(2), None, Some(2)),
            (Some(2), Some(2), Some(2)),
        ] {
            assert_eq!(replaced(configured, &token(of_token)).expect("no conflict"), expected);
        }
        let refused = replaced(Some(3), &token(Some(2))).expect_err("a conflict").to_string();
        assert!(refused.contains("replacement of member 2"), "{refused}");
    }
}
