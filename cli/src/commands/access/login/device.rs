//! A login that the user completes in the browser of any device (RFC 8628).

use muster_client::failure::Failure;
use muster_client::{Client, output, request_id};
use muster_proto::api::{BeginLoginReply, BeginLoginRequest, FinishLoginReply, FinishLoginRequest};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The shortest interval between two questions, whatever the provider allows.
const INTERVAL_MIN: Duration = Duration::from_secs(1);

/// Prints the address and the code, and waits until the user has logged in.
///
/// # Errors
/// The provider rejects the login, or its code has expired.
pub async fn log_in(client: &mut Client, provider: &str) -> Result<FinishLoginReply, Failure> {
    let begin = BeginLoginRequest { provider: provider.to_owned(), secret: String::new() };
    let begun = client.call(async |api| api.access.begin_login(begin.clone()).await).await?;
    output::talk(&invitation(&begun));
    let proof = FinishLoginRequest {
        request_id: request_id(None),
        provider: begun.provider,
        device_code: begun.device_code,
        ..FinishLoginRequest::default()
    };
    let end = Instant::now() + Duration::from_millis(begun.valid_ms);
    let mut interval = Duration::from_millis(begun.interval_ms).max(INTERVAL_MIN);
    while Instant::now() < end {
        sleep(interval).await;
        let reply = client.call(async |api| api.access.finish_login(proof.clone()).await).await?;
        if !reply.token.is_empty() {
            return Ok(reply);
        }
        interval += Duration::from_millis(reply.slower_ms);
    }
    Err(Failure::new("LOGIN_REFUSED", "the code was not used in time").hint("log in again: muster login"))
}

/// What the user has to do.
fn invitation(begun: &BeginLoginReply) -> String {
    let BeginLoginReply { url, url_with_code, user_code, .. } = begun;
    if url_with_code.is_empty() {
        return format!("open {url} in a browser, and enter the code {user_code}");
    }
    format!("open {url_with_code} in a browser, and check that it shows the code {user_code}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn device_login_shows_address_and_code() {
        let begun = BeginLoginReply {
            url: "https://id.example/device".into(),
            user_code: "KLJR-JQMG".into(),
            ..BeginLoginReply::default()
        };
        let plain = "open https://id.example/device in a browser, and enter the code KLJR-JQMG";
        assert_eq!(invitation(&begun), plain);
        let complete = BeginLoginReply { url_with_code: "https://id.example/d?c=KLJR-JQMG".into(), ..begun };
        assert!(invitation(&complete).starts_with("open https://id.example/d?c=KLJR-JQMG in a browser"));
    }
}
