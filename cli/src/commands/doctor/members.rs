//! The connections from this machine to members: whether they answer, how far the clocks differ,
//! and whether large packets arrive. No call needs a token.

use super::finding::Finding;
use futures::future::join_all;
use muster_client::output::time::now_ms;
use muster_model::values::rfc3339::parse_rfc3339;
use muster_proto::api::api_client::ApiClient;
use muster_proto::api::{Document, ListRequest};
use muster_proto::channel::{ChannelError, Tls, dial};
use std::time::Duration;
use tokio::time::timeout;
use tonic::metadata::{Ascii, MetadataMap, MetadataValue};
use tonic::transport::Channel;
use tonic::{Request, Response, Status};

const MEMBERS: &str = "members";
const CLOCK: &str = "cluster time";
const PACKETS: &str = "mtu";
/// Time limit for a connection and for each call.
const ANSWER_WITHIN: Duration = Duration::from_secs(3);
/// Bytes that fill several packets, also with an MTU of 9,000. Members accept headers of up to 16
/// KiB.
const LARGE: usize = 12_000;
/// Difference of the clocks above which an operator should act, ms.
const DIFFERENCE_MAX: i64 = 1_000;
/// A member reports its time in whole seconds.
const RESOLUTION: i64 = 1_000;

/// What a member has answered.
struct Answer {
    address: String,
    /// By how much this clock is ahead of that of the member at least, ms. Negative if it is
    /// behind.
    ahead: Option<i64>,
    large_packets_arrive: bool,
}

/// Connects to all members at the same time. `is_member`: this machine is one itself, and is left out.
pub async fn check(addresses: &[String], tls: Option<&Tls>, is_member: bool) -> Vec<Finding> {
    if addresses.is_empty() {
        return vec![Finding::skipped(MEMBERS, "no other member is configured")];
    }
    let (answers, faults): (Vec<_>, Vec<_>) = join_all(addresses.iter().map(|address| ask(address, tls)))
        .await
        .into_iter()
        .partition(Result::is_ok);
    let answers: Vec<Answer> = answers.into_iter().flatten().collect();
    let faults: Vec<String> = faults.into_iter().filter_map(Result::err).collect();
    judge(&answers, &faults, if is_member { " other members" } else { "" })
}

async fn ask(address: &str, tls: Option<&Tls>) -> Result<Answer, String> {
    let silent = || format!("{address} has not answered for {} s", ANSWER_WITHIN.as_secs());
    let dialed = timeout(ANSWER_WITHIN, dial(address, tls)).await.map_err(|_| silent())?;
    let mut api = ApiClient::new(dialed.map_err(|error| fault(&error))?);
    let before = now_ms();
    let answer = timeout(ANSWER_WITHIN, api.cluster_status(ListRequest {})).await.map_err(|_| silent())?;
    let date = date(&answer).ok_or_else(|| format!("{address} is not a member"))?;
    let ahead = http_date_ms(&date).map(|date| ahead(before, now_ms(), date));
    Ok(Answer { address: address.to_owned(), ahead, large_packets_arrive: sends_large(&mut api).await })
}

/// Why there is no connection, with the next step if it is not the same for all members.
fn fault(error: &ChannelError) -> String {
    match error {
        ChannelError::Unreachable { .. } => error.to_string(),
        error => format!("{error} ({})", error.hint()),
    }
}

/// The time in the header of any answer, also of one that rejects the call.
fn date(answer: &Result<Response<Document>, Status>) -> Option<String> {
    let headers: &MetadataMap = match answer {
        Ok(response) => response.metadata(),
        Err(status) => status.metadata(),
    };
    headers.get("date")?.to_str().ok().map(str::to_owned)
}

/// Whether a request that fills several packets gets any answer.
async fn sends_large(api: &mut ApiClient<Channel>) -> bool {
    let mut request = Request::new(ListRequest {});
    let Ok(padding) = "X".repeat(LARGE).parse::<MetadataValue<Ascii>>() else { return true };
    request.metadata_mut().insert("muster-padding", padding);
    timeout(ANSWER_WITHIN, api.cluster_status(request)).await.is_ok()
}

/// Converts `Thu, 24 Dec 2026 03:26:13 GMT` to ms since 1970.
fn http_date_ms(text: &str) -> Option<i64> {
    const MONTHS: &str = "JanFebMarAprMayJunJulAugSepOctNovDec";
    let words: Vec<&str> = text.split_whitespace().collect();
    let [_, day, month, year, time, "GMT"] = words.as_slice() else { return None };
    let month = MONTHS.find(month)? / 3 + 1;
    parse_rfc3339(&format!("{year}-{month:02}-{day}T{time}Z")).ok()
}

/// By how much this clock is ahead at least, if it showed `before` and `after` around the answer.
fn ahead(before: i64, after: i64, date: i64) -> i64 {
    match (before - date - RESOLUTION, after - date) {
        (ahead, _) if ahead > 0 => ahead,
        (_, behind) => behind.min(0),
    }
}

fn judge(answers: &[Answer], faults: &[String], which: &str) -> Vec<Finding> {
    let all = answers.len() + faults.len();
    let result = format!("{} of {all}{which} answer", answers.len());
    let hint =
        "check that the members run, and that the firewall of this network lets this machine reach them";
    let mut findings = vec![match (answers, faults) {
        (_, []) => Finding::ok(MEMBERS, result),
        ([], _) => Finding::error(MEMBERS, format!("{result}: {}", faults.join("; ")), hint),
        _ => Finding::warning(MEMBERS, format!("{result}: {}", faults.join("; ")), hint),
    }];
    let furthest = answers.iter().filter_map(|answer| Some((answer.ahead?, &answer.address)));
    if let Some((ahead, address)) = furthest.max_by_key(|(ahead, _)| ahead.abs()) {
        findings.push(if ahead.abs() > DIFFERENCE_MAX {
            let side = if ahead > 0 { "ahead of" } else { "behind" };
            let seconds = (ahead.abs() + 999) / 1_000;
            Finding::warning(
                CLOCK,
                format!("this clock is at least {seconds} s {side} that of {address}"),
                "let the same time service set both clocks, such as chrony",
            )
        } else {
            Finding::ok(CLOCK, "this clock agrees with those of the members")
        });
    }
    let lost: Vec<&str> =
        answers.iter().filter(|a| !a.large_packets_arrive).map(|a| a.address.as_str()).collect();
    if !lost.is_empty() {
        findings.push(Finding::error(
            PACKETS,
            format!("small requests reach {}, but large ones get lost", lost.join(", ")),
            "set the same MTU on this machine, the members and the switches between them; `ip link` shows it",
        ));
    } else if !answers.is_empty() {
        findings.push(Finding::ok(PACKETS, "large packets arrive"));
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::super::finding::State;
    use super::*;

    fn answer(ahead: i64, large_packets_arrive: bool) -> Answer {
        Answer { address: "m:1".into(), ahead: Some(ahead), large_packets_arrive }
    }

    #[test]
    fn member_time_is_read_from_the_header() {
        assert_eq!(http_date_ms("Thu, 01 Jan 1970 00:01:00 GMT"), Some(60_000));
        assert_eq!(http_date_ms("Thu, 24 Dec 2026 03:26:13 GMT"), parse_rfc3339("2026-12-24T03:26:13Z").ok());
        assert_eq!(http_date_ms("yesterday"), None);
        // The member's clock shows 10 s to 11 s.
        for (before, after, expected) in
            [(10_500, 10_600, 0), (11_200, 11_300, 200), (15_000, 15_001, 4_000), (4_000, 5_000, -5_000)]
        {
            assert_eq!(ahead(before, after, 10_000), expected, "{before}");
        }
    }

    #[test]
    fn member_connections_are_judged_together() {
        let states = |answers: &[Answer], faults: &[&str]| {
            let faults: Vec<String> = faults.iter().map(|fault| (*fault).to_owned()).collect();
            judge(answers, &faults, "").into_iter().map(|finding| finding.state).collect::<Vec<_>>()
        };
        assert_eq!(states(&[answer(0, true)], &[]), [State::Ok; 3]);
        assert_eq!(states(&[], &["m:1 is silent"]), [State::Error]);
        let expected = [State::Warning, State::Warning, State::Error];
        assert_eq!(states(&[answer(0, true), answer(-4_000, false)], &["m:2 is silent"]), expected);
        let clock = &judge(&[answer(-4_000, true)], &[], "")[1];
        assert_eq!(clock.result, "this clock is at least 4 s behind that of m:1");
        let others = &judge(&[answer(0, true), answer(0, true)], &[], " other members")[0];
        assert_eq!(others.result, "2 of 2 other members answer");
    }

    #[tokio::test]
    async fn port_without_a_member_is_named() {
        let closed = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().to_string();
        let found = check(std::slice::from_ref(&closed), None, false).await;
        assert!(found[0].state == State::Error && found[0].result.contains(&closed), "{found:?}");
    }
}
