//! Names instead of the numbers of jobs: `sweep` is the user's newest job with that name that has not
//! ended, else the newest one, and `last` is the user's newest job. A number is always an ID. A change takes
//! the job with that name that it can change, and several of them are an error. A job of another user is
//! only read by its name, because names such as `train` are common.

use super::mutate::{Verb, target};
use crate::failure::Failure;
use crate::global::Global;
use crate::{Client, output, user};
use muster_documents::{JobStateWord, JobSummary, JobsDoc};
use muster_model::values::nearest::nearest;
use muster_proto::api::ListJobsRequest;
use muster_proto::convert::TargetName;
use std::collections::BTreeMap;

/// Name of the user's newest job, whatever its own name is.
const LAST: &str = "last";
/// States of jobs that have not ended.
const LIVE: [JobStateWord; 3] = [JobStateWord::Pending, JobStateWord::Running, JobStateWord::Held];
/// Number of jobs that are searched for one that is no replica.
const SEARCHED: u32 = 1_000;
/// Maximum number of jobs in an error.
const LISTED: usize = 10;

/// Replaces the name of a job at the beginning of an ID, as in `sweep.train[7]`, by its number. An
/// ID that starts with a number, or is invalid, is returned unchanged. Says so if the job may be another
/// one than the user expects.
///
/// # Errors
/// No job has this name, or no coordinator is reachable.
pub async fn resolve(client: &mut Client, id: &str) -> Result<String, Failure> {
    let Some((name, rest)) = split(id) else { return Ok(id.to_owned()) };
    let (job, note) = to_read(client, name).await?;
    note.iter().for_each(|note| output::talk(note));
    Ok(format!("{}{rest}", job.id))
}

/// As [`resolve`], for a wait. If the user's job has ended, also names a newer one of another user.
///
/// # Errors
/// As for [`resolve`].
pub async fn resolve_to_wait(client: &mut Client, id: &str) -> Result<String, Failure> {
    let Some((name, rest)) = split(id) else { return Ok(id.to_owned()) };
    let (job, mut note) = to_read(client, name).await?;
    if job.state.has_ended() {
        note = note.or(newer_of_others(client, name, job.id).await?);
    }
    note.iter().for_each(|note| output::talk(note));
    Ok(format!("{}{rest}", job.id))
}

/// Replaces the names of jobs before a change, and says which jobs were found. An invalid ID is
/// reported before any call.
///
/// # Errors
/// As for [`resolve_target`]. Also if several jobs with a name can be changed.
pub async fn resolve_for_change(global: &Global, ids: &mut [String], verb: Verb) -> Result<(), Failure> {
    for id in ids.iter().filter(|id| split(id).is_none()) {
        target(id)?;
    }
    if ids.iter().all(|id| split(id).is_none()) {
        return Ok(());
    }
    let mut client = Client::new(global)?;
    let mut found = Vec::new();
    // Otherwise the user believes that the other IDs were changed, as after an unknown number.
    let suffix = if ids.len() > 1 { "; nothing was changed" } else { "" };
    let unchanged = |failure: Failure| Failure { message: format!("{}{suffix}", failure.message), ..failure };
    for id in ids {
        let Some((name, rest)) = split(id) else { continue };
        let (job, note) = match changeable(&mut client, (name, rest), verb).await.map_err(unchanged)? {
            Some(job) => (job, None),
            None => {
                let job = to_change(&mut client, (name, rest), verb).await.map_err(unchanged)?;
                // A rerun is meant for the user's job that has ended.
                let is_rerun = verb == Verb::Rerun;
                let note = if is_rerun { None } else { newer_of_others(&mut client, name, job.id).await? };
                (job, note)
            }
        };
        let resolved = format!("{}{rest}", job.id);
        target(&resolved)?;
        found.push(found_line(name, &job));
        found.extend(note);
        *id = resolved;
    }
    found.dedup();
    found.iter().for_each(|line| output::talk(line));
    Ok(())
}

fn found_line(name: &str, job: &JobSummary) -> String {
    if name == job.name {
        format!("`{name}` is job {}", job.id)
    } else {
        format!("`{name}` is job {}, named \"{}\"", job.id, job.name)
    }
}

/// The user's only job with this name that `verb` can change. `None` if there is none, for `last`, and for
/// a rerun, which concerns the newest job: an older one that failed may have been replaced by it.
async fn changeable(
    client: &mut Client,
    (name, rest): (&str, &str),
    verb: Verb,
) -> Result<Option<JobSummary>, Failure> {
    if name == LAST || verb == Verb::Rerun {
        return Ok(None);
    }
    let request = ListJobsRequest { limit: SEARCHED, ..live(own(name)) };
    let (_, found) = client.document::<JobsDoc>(async |api| api.list_jobs(request.clone()).await).await?;
    let jobs = found.jobs.into_iter().filter(|job| job.name == name).collect();
    only((name, rest), verb, jobs)
}

/// The only one of the active `jobs` that `verb` changes. `rest` is the task or index of the ID.
fn only(
    (name, rest): (&str, &str),
    verb: Verb,
    mut jobs: Vec<JobSummary>,
) -> Result<Option<JobSummary>, Failure> {
    // The hold of a held job, or the release of another one, changes at most a part of it.
    let is_meant = |job: &JobSummary| match verb {
        Verb::Hold => job.state != JobStateWord::Held,
        Verb::Release => job.state == JobStateWord::Held,
        Verb::Cancel | Verb::Rerun => true,
    };
    if jobs.iter().any(is_meant) {
        jobs.retain(is_meant);
    }
    if jobs.len() < 2 {
        return Ok(jobs.pop());
    }
    let mut listed: Vec<String> =
        jobs.iter().take(LISTED).map(|job| format!("{} ({})", job.id, job.state)).collect();
    if jobs.len() > LISTED {
        listed.push(format!("and {} more", jobs.len() - LISTED));
    }
    let message = format!("{} jobs are named \"{name}\": {}", jobs.len(), listed.join(", "));
    let verb = verb.name();
    let one = format!("muster {verb} {}", numbered(jobs[0].id, rest));
    // A selection by name changes whole jobs, which is more than one task or index.
    let hint = if rest.is_empty() {
        format!("name one by its number, as in `{one}`, or all with `muster {verb} --mine --name {name}`")
    } else {
        format!("name the job by its number, as in `{one}`")
    };
    Err(Failure::new("AMBIGUOUS", message).hint(hint))
}

/// The ID with the number of the job, for a shell, in which brackets are patterns.
fn numbered(job: u64, rest: &str) -> String {
    if rest.contains('[') { format!("'{job}{rest}'") } else { format!("{job}{rest}") }
}

/// The service of which a job with this name and these labels is a replica.
#[must_use]
pub fn service_of<'a>(name: &str, labels: &'a BTreeMap<String, String>) -> Option<&'a String> {
    let revision = labels.get("revision")?;
    labels.get("service").filter(|_| name.ends_with(&format!("-r{revision}")))
}

/// Whether a drill has submitted the job to test that submissions work.
fn is_probe(job: &JobSummary) -> bool {
    job.name == "drill" && job.labels.contains_key("drill")
}

/// The newest job that matches the request. Without a name, replicas and probes
/// do not count, because the user has not submitted them.
async fn first(client: &mut Client, mut request: ListJobsRequest) -> Result<Option<JobSummary>, Failure> {
    for limit in [1, SEARCHED] {
        request.limit = limit;
        let (_, found) = client.document::<JobsDoc>(async |api| api.list_jobs(request.clone()).await).await?;
        let is_empty = found.jobs.is_empty();
        let has_name = |job: &JobSummary| match request.name.as_str() {
            "" => service_of(&job.name, &job.labels).is_none() && !is_probe(job),
            name => job.name == name,
        };
        let job = found.jobs.into_iter().find(has_name);
        if job.is_some() || is_empty {
            return Ok(job);
        }
    }
    Ok(None)
}

/// The request for the user's jobs with this name.
fn own(name: &str) -> ListJobsRequest {
    let name = if name == LAST { String::new() } else { name.to_owned() };
    ListJobsRequest { user: user(), name, ..ListJobsRequest::default() }
}

/// The same request, only for jobs that have not ended.
fn live(request: ListJobsRequest) -> ListJobsRequest {
    ListJobsRequest { states: LIVE.map(String::from).to_vec(), ..request }
}

/// The job with this name for a command that changes nothing, and a message if it is not simply the user's
/// newest one.
async fn to_read(client: &mut Client, name: &str) -> Result<(JobSummary, Option<String>), Failure> {
    let Some(newest) = first(client, own(name)).await? else {
        return match of_others(client, name).await? {
            Some(job) => {
                let note = format!("`{name}` is job {} of {}", job.id, job.user);
                Ok((job, Some(note)))
            }
            None => Err(not_found(name, &names(client).await)),
        };
    };
    if name == LAST || !newest.state.has_ended() {
        return Ok((newest, None));
    }
    Ok(match first(client, live(own(name))).await? {
        Some(job) => {
            let note = older_line(name, &job, newest.id);
            (job, Some(note))
        }
        None => (newest, None),
    })
}

fn older_line(name: &str, job: &JobSummary, newest: u64) -> String {
    format!("`{name}` is job {} ({}); job {newest} is newer, but has ended", job.id, job.state)
}

/// The user's newest job with this name, for a change.
///
/// # Errors
/// The user has none. The error names that of another user, which is only changed by its number.
async fn to_change(
    client: &mut Client,
    (name, rest): (&str, &str),
    verb: Verb,
) -> Result<JobSummary, Failure> {
    if let Some(job) = first(client, own(name)).await? {
        return Ok(job);
    }
    match of_others(client, name).await? {
        Some(job) => Err(belongs_to_another((name, rest), &job, verb)),
        None => Err(not_found(name, &names(client).await)),
    }
}

fn belongs_to_another((name, rest): (&str, &str), job: &JobSummary, verb: Verb) -> Failure {
    let message =
        format!("user {} has no job named \"{name}\"; job {} belongs to {}", user(), job.id, job.user);
    let failed = if verb == Verb::Rerun { " --failed" } else { "" };
    let id = numbered(job.id, rest);
    Failure::new("NOT_FOUND", message).hint(format!("muster {} {id}{failed}", verb.name()))
}

/// The newest job with this name, of any user, and first one that has not ended. `None` for `last`.
async fn of_others(client: &mut Client, name: &str) -> Result<Option<JobSummary>, Failure> {
    if name == LAST {
        return Ok(None);
    }
    let all = ListJobsRequest { user: String::new(), ..own(name) };
    match first(client, live(all.clone())).await? {
        Some(job) => Ok(Some(job)),
        None => first(client, all).await,
    }
}

/// Names a job of another user that has not ended, and is newer than the chosen one with the same name.
async fn newer_of_others(client: &mut Client, name: &str, chosen: u64) -> Result<Option<String>, Failure> {
    if name == LAST {
        return Ok(None);
    }
    let all = ListJobsRequest { user: String::new(), ..own(name) };
    let newer = first(client, live(all)).await?.filter(|job| job.id > chosen && job.user != user());
    Ok(newer
        .map(|job| format!("job {} ({}), also named `{name}`, belongs to {}", job.id, job.state, job.user)))
}

/// The names of the user's newest jobs. Empty if they cannot be listed, because they only improve a hint.
async fn names(client: &mut Client) -> Vec<String> {
    let request = ListJobsRequest { user: user(), limit: SEARCHED, ..ListJobsRequest::default() };
    let found = client.document::<JobsDoc>(async |api| api.list_jobs(request.clone()).await).await;
    found.map(|(_, found)| found.jobs.into_iter().map(|job| job.name).collect()).unwrap_or_default()
}

/// As [`resolve`], then parses the ID.
///
/// # Errors
/// Also if the ID is invalid.
pub async fn resolve_target(client: &mut Client, id: &str) -> Result<TargetName, Failure> {
    target(&resolve(client, id).await?)
}

/// The name and the rest of an ID. `None` if it does not start with the name of a job.
fn split(id: &str) -> Option<(&str, &str)> {
    let (name, rest) = id.split_at(id.find(['.', '#']).unwrap_or(id.len()));
    let is_number = name.bytes().all(|byte| byte.is_ascii_digit());
    let is_name = name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'));
    (is_name && !is_number).then_some((name, rest))
}

/// The error for a name that none of the user's jobs has. `names` are those that they have.
fn not_found(name: &str, names: &[String]) -> Failure {
    if name == LAST {
        return Failure::new("NOT_FOUND", format!("user {} has no jobs", user()))
            .hint("`muster ps` lists all jobs");
    }
    let hint = match nearest(name, names.iter().map(String::as_str)) {
        Some(near) => format!("did you mean `{near}`? `muster ps` lists the jobs"),
        None => "`muster ps` lists the jobs".to_owned(),
    };
    Failure::new("NOT_FOUND", format!("user {} has no job named \"{name}\"", user())).hint(hint)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn job_name_of_a_change_is_shown_with_its_job() {
        let job = JobSummary { id: 42, name: "sweep".into(), ..JobSummary::default() };
        assert_eq!(found_line("sweep", &job), "`sweep` is job 42");
        assert_eq!(found_line("last", &job), "`last` is job 42, named \"sweep\"");
    }

    #[test]
    fn job_name_not_found_says_that_its_subject_is_a_user() {
        let user = user();
        assert_eq!(not_found("train", &[]).message, format!("user {user} has no job named \"train\""));
        assert_eq!(not_found(LAST, &[]).message, format!("user {user} has no jobs"));
    }

    #[test]
    fn job_name_of_another_user_is_not_changed_but_named() {
        let job = JobSummary { id: 22, user: "admin".into(), ..JobSummary::default() };
        let refused = belongs_to_another(("two", ""), &job, Verb::Cancel);
        assert!(
            refused.message.ends_with("has no job named \"two\"; job 22 belongs to admin"),
            "{refused:?}"
        );
        assert_eq!(refused.hint.as_deref(), Some("muster cancel 22"));
        let hint = belongs_to_another(("two", ""), &job, Verb::Rerun).hint;
        assert_eq!(hint.as_deref(), Some("muster rerun 22 --failed"));
        let hint = belongs_to_another(("two", ".a[2]"), &job, Verb::Cancel).hint;
        assert_eq!(hint.as_deref(), Some("muster cancel '22.a[2]'"));
        let job = JobSummary { id: 5, state: "running".into(), ..JobSummary::default() };
        assert_eq!(older_line("two", &job, 9), "`two` is job 5 (running); job 9 is newer, but has ended");
    }

    #[test]
    fn job_name_that_does_not_exist_gets_the_most_similar_one() {
        let hint = |names: &[&str]| {
            not_found("helo", &names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>()).hint
        };
        assert_eq!(hint(&["sweep", "hello"]).unwrap(), "did you mean `hello`? `muster ps` lists the jobs");
        assert_eq!(hint(&["sweep"]).unwrap(), "`muster ps` lists the jobs");
    }

    #[test]
    fn job_name_of_several_active_jobs_is_refused_for_a_change() {
        let job = |id, state: &str| JobSummary { id, state: state.into(), ..JobSummary::default() };
        let id = |verb, jobs| only(("exp", ""), verb, jobs).map(|job| job.map(|job| job.id));
        assert_eq!(id(Verb::Cancel, vec![]), Ok(None));
        assert_eq!(id(Verb::Cancel, vec![job(3, "running")]), Ok(Some(3)));
        assert_eq!(id(Verb::Release, vec![job(5, "running"), job(3, "held")]), Ok(Some(3)));
        let refused = id(Verb::Cancel, vec![job(5, "running"), job(3, "held")]).unwrap_err();
        assert_eq!(refused.message, "2 jobs are named \"exp\": 5 (running), 3 (held)");
        assert!(refused.hint.unwrap().contains("`muster cancel --mine --name exp`"));
    }

    #[test]
    fn job_name_of_several_jobs_with_a_part_gets_the_same_part_by_number() {
        let job = |id| JobSummary { id, state: "running".into(), ..JobSummary::default() };
        for (verb, rest, id) in [
            (Verb::Cancel, ".a[2]", "muster cancel '28.a[2]'"),
            (Verb::Hold, ".a", "muster hold 28.a"),
            (Verb::Release, ".a[2]", "muster release '28.a[2]'"),
        ] {
            let refused = only(("arr", rest), verb, vec![job(28), job(27)]).unwrap_err();
            assert_eq!(refused.hint, Some(format!("name the job by its number, as in `{id}`")));
        }
    }

    #[test]
    fn job_name_is_recognized_at_the_beginning_of_an_id() {
        for (id, expected) in [
            ("sweep", Some(("sweep", ""))),
            ("last", Some(("last", ""))),
            ("my-job2.train[7]#2", Some(("my-job2", ".train[7]#2"))),
            ("42", None),
            ("42.train", None),
            ("", None),
            ("Sweep", None),
            ("a/b", None),
        ] {
            assert_eq!(split(id), expected, "{id}");
        }
    }
}
