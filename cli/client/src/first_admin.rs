//! Gives the first user the role `admin` back, with the credentials of the member on this machine. The way
//! into a cluster whose last admin token is lost.

use crate::failure::Failure;
use muster_proto::channel::{Bearer, Tls, dial};
use muster_proto::member::RestoreAdminRequest;
use muster_proto::member::member_api_client::MemberApiClient;

/// Asks the members at these addresses in turn. Returns whether the user had lost the role. `token` and `tls`
/// are those of a member.
///
/// # Errors
/// No member answers, or they reject the credentials.
pub async fn restore(addresses: &[String], token: &str, tls: &Tls) -> Result<bool, Failure> {
    let mut last = Failure::usage("the address of a member is missing").hint("add --address HOST:PORT");
    for address in addresses {
        match ask(address, token, tls).await {
            Ok(was_lost) => return Ok(was_lost),
            Err(failure) => last = failure,
        }
    }
    Err(last)
}

async fn ask(address: &str, token: &str, tls: &Tls) -> Result<bool, Failure> {
    let channel = dial(address, Some(tls)).await?;
    let mut member = MemberApiClient::with_interceptor(channel, Bearer::new(token));
    Ok(member.restore_admin(RestoreAdminRequest {}).await?.into_inner().was_lost)
}
