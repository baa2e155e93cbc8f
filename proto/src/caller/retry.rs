//! The tries of one call: which member is next, and when to give up. Nothing here is generic, and the
//! futures are boxed, so that this code is in the binary once.

use super::{Api, CallError, Caller, MEMBERS, is_transient, is_without_effect, lacks_majority, retry_after};
use crate::channel::ChannelError;
use crate::hanging::{self, Check};
use crate::tls::Fault;
use muster_model::values::backoff::Backoff;
use rand::RngExt;
use std::collections::BTreeSet;
use std::pin::Pin;
use std::time::{Duration, Instant};
use tonic::Status;
use tonic::metadata::{MetadataMap, MetadataValue};

/// Time limit for retries while members answer but none can serve, as during an election. It covers
/// two elections and a reconnect.
const RETRY_FOR: Duration = Duration::from_secs(20);
/// Pause after a round in which no member could serve; it doubles up to the last value. Members
/// also wait for a leader, so repeated rounds are not a busy loop.
const RETRY_FIRST: Duration = Duration::from_millis(20);
const RETRY_LAST: Duration = Duration::from_secs(1);
/// How long a request is repeated that a member refuses because of its limits for clients. A script that
/// sends too much at once becomes slower, but does not fail.
const LIMITED_FOR: Duration = Duration::from_secs(300);
/// Time after which the user learns that a request is still refused because of these limits.
const TOLD_AFTER: Duration = Duration::from_secs(5);

type Boxed<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// Why a try has no result.
pub(super) enum Failed {
    /// There is no connection.
    Connect(ChannelError),
    /// The member hangs. This is the result of the check of each address.
    Hangs(Vec<Check>),
    /// The member answered with an error, or the connection broke.
    Answer(Status),
}

/// What is known from the tries of a call so far.
pub(super) struct Tries {
    begun: Instant,
    until: Instant,
    backoff: Backoff,
    last_answer: Instant,
    tell: Option<fn(&Status)>,
    round: Round,
}

/// One try at each member.
#[derive(Default)]
struct Round {
    tried: BTreeSet<usize>,
    unserved: Option<Status>,
    unreachable: Option<ChannelError>,
    /// Whether a member has answered that did not lack a majority. Otherwise, members have to return before
    /// any call can be served, so the caller need not wait.
    has_hope: bool,
}

impl Caller {
    /// Begins a call.
    pub(super) fn begin(&mut self) -> Box<Tries> {
        self.may_have_effect = false;
        let begun = Instant::now();
        let (until, round) = (begun + RETRY_FOR, Round::default());
        let backoff = Backoff::new(RETRY_FIRST, RETRY_LAST);
        Box::new(Tries { begun, until, backoff, last_answer: begun, tell: self.tell, round })
    }

    /// The connection for the next try.
    pub(super) fn next_member<'a>(
        &'a mut self,
        tries: &'a mut Tries,
    ) -> Boxed<'a, Result<Box<Api>, CallError>> {
        Box::pin(async move {
            loop {
                if !tries.round.tried.insert(self.at) {
                    let pause = self.end_round(tries)?;
                    tokio::time::sleep(pause).await;
                    continue;
                }
                if let Some(api) = &self.api {
                    return Ok(Box::new(api.clone()));
                }
                let connected = tokio::select! {
                    api = self.connect() => api.map_err(Failed::Connect),
                    failed = self.watch(tries) => Err(failed),
                };
                match connected {
                    Ok(api) => {
                        self.api = Some(api.clone());
                        return Ok(Box::new(api));
                    }
                    Err(failed) => self.after(tries, failed).await?,
                }
            }
        })
    }

    /// Ends only if the current member hangs.
    pub(super) fn watch<'a>(&'a self, tries: &Tries) -> Boxed<'a, Failed> {
        let silent_for = tries.last_answer.elapsed();
        Box::pin(async move {
            Failed::Hangs(hanging::found(&self.addresses, self.at, self.tls.as_ref(), silent_for).await)
        })
    }

    /// Learns the members from the headers of an answer, and passes its warnings on.
    pub(super) fn answered(&mut self, headers: &MetadataMap) {
        headers.get_all(super::WARNING).iter().filter_map(|value| value.to_str().ok()).for_each(self.warn);
        if let Some(named) = headers.get(MEMBERS).and_then(|value| value.to_str().ok()) {
            self.members = named.split(',').map(str::to_owned).collect();
        }
    }

    /// Prepares the next try, or returns the error of the call.
    pub(super) fn after<'a>(
        &'a mut self,
        tries: &'a mut Tries,
        failed: Failed,
    ) -> Boxed<'a, Result<(), CallError>> {
        Box::pin(async move {
            if let Some(wait) = self.note_failure(tries, failed)? {
                tokio::time::sleep(wait).await;
                // Each member has its own limits, so the next one may accept the request.
                tries.round.tried.clear();
                tries.last_answer = Instant::now();
                // An election after this wait is not an error yet.
                tries.until = tries.last_answer + RETRY_FOR;
            }
            self.turn();
            Ok(())
        })
    }

    /// Returns how long to wait if the member refused the call because of its limits for clients.
    fn note_failure(&mut self, tries: &mut Tries, failed: Failed) -> Result<Option<Duration>, CallError> {
        self.may_have_effect |= match &failed {
            Failed::Answer(status) => is_transient(status) && !is_without_effect(status),
            Failed::Connect(_) => false,
            // The member that hangs may have received the call.
            Failed::Hangs(_) => true,
        };
        let round = &mut tries.round;
        match failed {
            Failed::Connect(error @ (ChannelError::Unreachable { .. } | ChannelError::Tls { .. })) => {
                if matches!(error, ChannelError::Unreachable { .. }) {
                    self.unreachable.insert(self.current().to_owned());
                }
                note(&mut round.unreachable, error);
            }
            Failed::Connect(error) => return Err(error.into()),
            Failed::Hangs(checked) if checked.contains(&Check::Answers) => {
                let silent = checked.iter().enumerate().filter(|(_, check)| **check != Check::Answers);
                self.hanging = silent.map(|(at, _)| (at, Instant::now())).collect();
            }
            Failed::Hangs(checked) => return Err(CallError::Unserved(Box::new(self.silence(&checked)))),
            Failed::Answer(status) if Fault::behind(&status).is_some() => {
                let address = self.current().to_owned();
                let fault = Fault::behind(&status).map(|fault| ChannelError::Tls { address, fault });
                fault.into_iter().for_each(|error| note(&mut round.unreachable, error));
            }
            Failed::Answer(status)
                if retry_after(&status).is_some() && tries.begun.elapsed() < LIMITED_FOR =>
            {
                if tries.begun.elapsed() > TOLD_AFTER
                    && let Some(tell) = tries.tell.take()
                {
                    tell(&status);
                }
                let after = retry_after(&status).unwrap_or_default().clamp(RETRY_FIRST, LIMITED_FOR);
                // Callers that were refused together do not come back together.
                let spread = rand::rng().random_range(1.0..1.5);
                return Ok(Some(after.mul_f64(spread)));
            }
            Failed::Answer(status) if is_transient(&status) => {
                // A broken connection says less than the answer of another member.
                if is_answer(&status) {
                    tries.last_answer = Instant::now();
                    round.has_hope |= !lacks_majority(&status);
                    round.unserved = Some(status);
                } else {
                    round.unserved.get_or_insert(status);
                }
            }
            Failed::Answer(status) => return Err(CallError::Refused(Box::new(status))),
        }
        Ok(None)
    }

    /// No member could serve. Returns the pause before the next round, or the error of the call.
    fn end_round(&self, tries: &mut Tries) -> Result<Duration, CallError> {
        let Round { unserved, unreachable, has_hope, .. } = std::mem::take(&mut tries.round);
        match (unserved, unreachable) {
            (Some(status), _) if (!has_hope && lacks_majority(&status)) || Instant::now() >= tries.until => {
                let status = if is_answer(&status) {
                    status
                } else {
                    self.silence(&vec![Check::Hangs; self.addresses.len()])
                };
                return Err(CallError::Unserved(Box::new(status)));
            }
            (None, Some(error)) => return Err(error.into()),
            _ => {}
        }
        let spread = rand::rng().random_range(0.5..1.0);
        Ok(tries.backoff.next_pause().mul_f64(spread))
    }

    /// The error if members accept connections but answer nothing.
    fn silence(&self, checked: &[Check]) -> Status {
        let of = |wanted: Check| {
            let members = self.addresses.iter().zip(checked).filter(|(_, check)| **check == wanted);
            members.map(|(address, _)| address.as_str()).collect::<Vec<_>>()
        };
        let (hanging, unreachable) = (of(Check::Hangs), of(Check::Unreachable));
        let respond = if hanging.len() == 1 {
            "accepts connections, but does not respond"
        } else {
            "accept connections, but do not respond"
        };
        let mut message = format!("no coordinator answers: {} {respond}", hanging.join(", "));
        if !unreachable.is_empty() {
            let verb = if unreachable.len() == 1 { "is" } else { "are" };
            message += &format!("; {} {verb} unreachable", unreachable.join(", "));
        }
        let mut status = Status::unavailable(message);
        // A coordinator accepts connections before it has read its data.
        let hint = "if the coordinators have just started, repeat the command; otherwise they hang: check \
                    their machines and disks, or restart them";
        status.metadata_mut().insert("muster-hint", MetadataValue::from_static(hint));
        status
    }
}

/// Whether a member wrote this status. Otherwise, the connection broke.
fn is_answer(status: &Status) -> bool {
    status.metadata().get("muster-code").is_some()
}

/// Keeps the error to report if no member is reachable: the first one, but a fault of TLS says more
/// than an address at which nothing listens.
fn note(known: &mut Option<ChannelError>, error: ChannelError) {
    match known {
        Some(ChannelError::Tls { .. }) => {}
        Some(_) if !matches!(error, ChannelError::Tls { .. }) => {}
        _ => *known = Some(error),
    }
}
