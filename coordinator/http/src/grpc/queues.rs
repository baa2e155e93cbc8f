//! The gRPC adapter of `muster.api.v1.Queues`. Settings are texts, as on the command line.

use super::{document, named, user_of};
use muster_api::queues::checks;
use muster_api::service::{Service, request};
use muster_model::queues::queue::{ALL_QUEUES, Counted, QueueChange, QueueSetting};
use muster_model::queues::queue_order::QueueOrder;
use muster_model::values::duration::Millis;
use muster_node::error::ApiError;
use muster_proto::api::queues_server::{Queues, QueuesServer};
use muster_proto::api::{DeleteQueueRequest, Document, SetQueueRequest};
use std::collections::BTreeSet;
use std::fmt::Display;
use tonic::codec::CompressionEncoding;
use tonic::{Request, Response, Status};

/// Maximum size of a request in bytes. The names of users take the most space.
const REQUEST_BYTES_MAX: usize = 256 << 10;
/// The value that removes a setting.
const NONE: &str = "none";

/// Creates the setting of an amount, or of a duration in milliseconds.
type OfAmount = fn(Counted, Option<u64>) -> QueueSetting;
type OfTime = fn(Option<u64>) -> QueueSetting;

/// The service.
pub struct QueueCalls(Service);

impl QueueCalls {
    /// Creates the service in a form that can be added to a server. The guard admits its calls.
    #[must_use]
    pub fn server(service: Service) -> QueuesServer<Self> {
        QueuesServer::new(Self(service))
            .max_decoding_message_size(REQUEST_BYTES_MAX)
            .accept_compressed(CompressionEncoding::Gzip)
            .send_compressed(CompressionEncoding::Gzip)
    }
}

impl Queues for QueueCalls {
    async fn set(&self, call: Request<SetQueueRequest>) -> Result<Response<Document>, Status> {
        let user = named(String::new(), user_of(&call));
        let asked = call.into_inner();
        let by = request(asked.request_id.clone(), user)?;
        let (settings, dry_run) = (settings(&asked)?, asked.dry_run);
        let amounts = [&asked.quota, &asked.borrow, &asked.lend, &asked.user_limit];
        let warnings = checks::memory_warnings(amounts.into_iter().flatten());
        let change = QueueChange::Set { queue: asked.queue, settings };
        let mut doc = self.0.change_queue(by, change, dry_run).await?;
        doc.warnings.extend(warnings);
        document(&doc)
    }

    async fn delete(&self, call: Request<DeleteQueueRequest>) -> Result<Response<Document>, Status> {
        let user = named(String::new(), user_of(&call));
        let DeleteQueueRequest { request_id, queue, dry_run } = call.into_inner();
        let by = request(request_id, user)?;
        document(&self.0.change_queue(by, QueueChange::Delete { queue }, dry_run).await?)
    }
}

/// The settings of a request, in an order in which a quota exists before its limits.
fn settings(asked: &SetQueueRequest) -> Result<Vec<QueueSetting>, ApiError> {
    let mut all = Vec::new();
    let parent = asked.parent.as_deref().map(|name| if name == NONE { ALL_QUEUES } else { name });
    all.extend(parent.map(|name| QueueSetting::Parent(name.to_owned())));
    all.extend(asked.weight.map(QueueSetting::Weight));
    let amounts: [(&[String], OfAmount); 4] = [
        (&asked.quota, QueueSetting::Nominal),
        (&asked.borrow, QueueSetting::Borrow),
        (&asked.lend, QueueSetting::Lend),
        (&asked.user_limit, QueueSetting::UserLimit),
    ];
    for (texts, setting) in amounts {
        for (counted, amount) in checks::amounts(texts)? {
            all.push(setting(counted, amount));
        }
    }
    if let Some(text) = &asked.priorities {
        all.push(QueueSetting::Priorities(given(text, priorities)?));
    }
    let times: [(&Option<String>, OfTime); 5] = [
        (&asked.lease, QueueSetting::Lease),
        (&asked.lease_max, QueueSetting::LeaseMax),
        (&asked.min_run, QueueSetting::MinRun),
        (&asked.half_life, QueueSetting::HalfLife),
        (&asked.slice, QueueSetting::Slice),
    ];
    for (text, setting) in times {
        if let Some(text) = text {
            all.push(setting(given(text, |text| Millis::parse(text).map(|ms| ms.0).map_err(bad))?));
        }
    }
    if let Some(text) = &asked.user_jobs {
        all.push(QueueSetting::UserJobs(given(text, |text| {
            text.parse()
                .map_err(|_| bad(format!("{text:?} is not a valid number of jobs: use 0 or more, or none")))
        })?));
    }
    if let Some(text) = &asked.submitters {
        let users = given(text, |text| Ok(text.split(',').map(|name| name.trim().to_owned()).collect()))?;
        let users: BTreeSet<String> = users.unwrap_or_default();
        if users.contains("") {
            return Err(bad("a user name is empty: separate names with one comma"));
        }
        all.push(QueueSetting::Submitters(users));
    }
    if let Some(text) = &asked.order {
        all.push(QueueSetting::Order(given(text, |text| {
            QueueOrder::parse(text).ok_or_else(|| {
                bad(format!("{text:?} is no order: use age, least_attained or least_remaining"))
            })
        })?));
    }
    if let Some(text) = &asked.preemption {
        all.push(QueueSetting::Preemption(given(text, on_or_off)?));
    }
    if let Some(text) = &asked.create {
        all.push(QueueSetting::Create(given(text, on_or_off)?));
    }
    Ok(all)
}

/// The parsed value, or `None` for [`NONE`].
fn given<T>(text: &str, parse: impl FnOnce(&str) -> Result<T, ApiError>) -> Result<Option<T>, ApiError> {
    if text == NONE { Ok(None) } else { parse(text).map(Some) }
}

fn priorities(text: &str) -> Result<(u8, u8), ApiError> {
    let range = text.split_once('-').and_then(|(low, high)| Some((low.parse().ok()?, high.parse().ok()?)));
    range.ok_or_else(|| bad(format!("{text:?} is no range of priorities: write it as in 10-60")))
}

fn on_or_off(text: &str) -> Result<bool, ApiError> {
    match text {
        "on" => Ok(true),
        "off" => Ok(false),
        _ => Err(bad(format!("{text:?} is neither on nor off"))),
    }
}

fn bad(message: impl Display) -> ApiError {
    ApiError::BadRequest(message.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queue_settings_are_read_as_on_the_command_line() {
        let asked = SetQueueRequest {
            parent: Some("lab".to_owned()),
            quota: vec!["gpus=8".to_owned()],
            borrow: vec!["gpus=none".to_owned()],
            priorities: Some("10-60".to_owned()),
            lease: Some("none".to_owned()),
            user_jobs: Some("5".to_owned()),
            submitters: Some("ann, bob".to_owned()),
            preemption: Some("off".to_owned()),
            ..SetQueueRequest::default()
        };
        let expected = vec![
            QueueSetting::Parent("lab".to_owned()),
            QueueSetting::Nominal(Counted::Gpus, Some(8_000)),
            QueueSetting::Borrow(Counted::Gpus, None),
            QueueSetting::Priorities(Some((10, 60))),
            QueueSetting::Lease(None),
            QueueSetting::UserJobs(Some(5)),
            QueueSetting::Submitters(BTreeSet::from(["ann".to_owned(), "bob".to_owned()])),
            QueueSetting::Preemption(Some(false)),
        ];
        assert_eq!(settings(&asked).expect("valid"), expected);
        for bad in [
            SetQueueRequest { quota: vec!["8".to_owned()], ..SetQueueRequest::default() },
            SetQueueRequest { priorities: Some("60".to_owned()), ..SetQueueRequest::default() },
            SetQueueRequest { lease: Some("60".to_owned()), ..SetQueueRequest::default() },
            SetQueueRequest { submitters: Some("ann,,bob".to_owned()), ..SetQueueRequest::default() },
            SetQueueRequest { order: Some("fifo".to_owned()), ..SetQueueRequest::default() },
            SetQueueRequest { preemption: Some("yes".to_owned()), ..SetQueueRequest::default() },
        ] {
            assert!(settings(&bad).is_err(), "{bad:?}");
        }
    }
}
