//! `muster cluster secure key-copy`: shows the cluster a copy of its recovery key. Only the client knows where that
//! copy is, so it refuses one that would be lost with a member.

use super::status;
use muster_client::failure::Failure;
use muster_client::{Client, output, request_id, user};
use muster_documents::{ClusterDoc, RecoveryKeyState};
use muster_proto::api::SecureRequest;
use muster_security::authority::vault::Key;
use std::net::{ToSocketAddrs, UdpSocket};
use std::path::Path;

pub const STEP: &str = "key-copy";
/// The name for stdin.
const STDIN: &str = "-";

/// Reads a recovery key from a file, or from stdin.
pub fn read_key(file: &Path) -> Result<Key, Failure> {
    let text =
        if file == STDIN { std::io::read_to_string(std::io::stdin()) } else { std::fs::read_to_string(file) };
    Key::from_hex(&text.map_err(|error| Failure::io("read", file, &error))?).ok_or_else(|| {
        Failure::new("BAD_KEY", format!("{} contains no recovery key", file.display()))
            .hint("the first member wrote it to `recovery-key` in its data directory")
    })
}

/// Confirms the copy in `file`.
///
/// # Errors
/// The file is on a member, or does not have the current key.
pub async fn confirm(client: &mut Client, file: &Path) -> Result<(), Failure> {
    let key = read_key(file)?;
    let (_, cluster) = status::ask(client).await?;
    if let Some(place) = place_on_a_member(file, &cluster) {
        let message = format!("{} is {place}, and would be lost with it", file.display());
        return Err(Failure::new("BAD_KEY", message).hint(
            "copy it to another machine, and run there: muster cluster secure key-copy --recovery-key FILE; without \
             a context there: ssh MEMBER muster cluster secure key-copy --recovery-key - < FILE",
        ));
    }
    let request = SecureRequest {
        request_id: request_id(None),
        user: user(),
        step: STEP.to_owned(),
        recovery_key: key.to_hex(),
    };
    client.change(async |api| api.secure(request.clone()).await).await?;
    Ok(())
}

/// Confirms a key that this command has just created. That step is done, so a failure is only a warning.
pub async fn confirm_new(client: &mut Client, file: &Path) {
    let confirmed = async {
        let (_, cluster) = status::ask(client).await?;
        if cluster.recovery_key != Some(RecoveryKeyState::Unconfirmed) {
            return Ok(());
        }
        // A file can have the name of stdin.
        confirm(client, &Path::new(".").join(file)).await
    };
    if let Err(failure) = confirmed.await {
        output::talk(&format!("warning: the cluster knows no copy of the new key: {}", failure.message));
        let again = format!("muster cluster secure key-copy --recovery-key {}", file.display());
        output::talk(&format!("hint: {}", failure.hint.unwrap_or(again)));
    }
}

/// Where on a member the file is. `None` if it is not known to be on one.
fn place_on_a_member(file: &Path, cluster: &ClusterDoc) -> Option<String> {
    if file == STDIN {
        return None;
    }
    let real = file.canonicalize().ok()?;
    if real.ancestors().any(|dir| dir.join("member.toml").exists()) {
        return Some("in the data directory of a member".to_owned());
    }
    let member = cluster.members.iter().find(|member| is_of_this_machine(&member.address))?;
    Some(format!("on the machine of member {}", member.id))
}

/// Loopback does not count, because no other machine can reach such a cluster.
fn is_of_this_machine(address: &str) -> bool {
    // A name that does not resolve is not that of this machine.
    let mut found = address.to_socket_addrs().into_iter().flatten();
    found.any(|to| {
        // This sends nothing. The route to an own address begins at that address.
        let any = if to.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" };
        let from =
            UdpSocket::bind(any).and_then(|socket| socket.connect(to).and_then(|()| socket.local_addr()));
        !to.ip().is_loopback() && from.is_ok_and(|from| from.ip() == to.ip())
    })
}
