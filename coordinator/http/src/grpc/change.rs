//! The call `Change`: cancels, holds, releases or reruns many jobs, tasks or indices.

use super::methods::by;
use muster_api::change::Wanted;
use muster_api::service::{Change, Service, Verb};
use muster_api::views::{JobFilter, parse_states};
use muster_node::error::ApiError;
use muster_proto::api::{ChangeReply, ChangeRequest, ChangeResult, Selection};
use tonic::{Request, Response, Status};

/// Changes all targets that can be changed. The reply has a result for each of them.
///
/// # Errors
/// The verb is unknown, the request has targets and a selection, the selection is empty, or there
/// is no leader.
pub async fn change(
    service: &Service,
    call: Request<ChangeRequest>,
) -> Result<Response<ChangeReply>, Status> {
    let ChangeRequest { request_id, user, verb, targets, selection, old_inputs, discard_results } =
        call.into_inner();
    let verb = Verb::named(&verb).ok_or_else(|| {
        ApiError::BadRequest(format!("{verb:?} is not a change; use cancel, hold, release or rerun"))
    })?;
    let request = by(request_id, user)?;
    let wanted = match selection {
        Some(_) if !targets.is_empty() => {
            let message = "a change has either targets or a selection, not both";
            return Err(ApiError::BadRequest(message.to_owned()).into());
        }
        // An empty text is the same as no field here, so an unset variable would select every job.
        Some(selection) if selection == Selection::default() => {
            let message = "the selection is empty; set one of its fields, or `all` for every job";
            return Err(ApiError::BadRequest(message.to_owned()).into());
        }
        Some(Selection { states, queue, user, labels, name, all: _ }) => {
            let states = parse_states(&states)?;
            Wanted::Selection(JobFilter { states, queue, user, labels, name, ..JobFilter::default() })
        }
        None => Wanted::Targets(targets),
    };
    let outcomes = service.change(Change { verb, old_inputs, discard_results }, &request, wanted).await?;
    let results = outcomes.into_iter().map(|outcome| match outcome.indices {
        Ok(indices) => ChangeResult { target: outcome.target, indices, ..ChangeResult::default() },
        Err(error) => ChangeResult {
            target: outcome.target,
            indices: 0,
            code: error.code().to_owned(),
            message: error.to_string(),
            hint: error.hint().unwrap_or_default(),
        },
    });
    Ok(Response::new(ChangeReply { results: results.collect(), has_discarded: discard_results }))
}
